# The kinds of docs/policy.md
#
# Kubernetes removes a key without a value, and a rule without that key matches everything. So such keys are nullable,
# and a rule refuses them: size() counts a null, but has() does not.
apiVersion: v1
kind: List
items:
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: networkacls.mknet.internal}
  spec:
    group: mknet.internal
    scope: Cluster
    names: {kind: NetworkACL, plural: networkacls, singular: networkacl, shortNames: [acl]}
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          description: A NetworkACL has ordered rules that allow or deny packets of all pods in a subnet.
          type: object
          required: [spec]
          x-kubernetes-validations: &name [{rule: size(self.metadata.name) <= 63, message: the name has more than 63 characters}]
          properties:
            spec:
              type: object
              x-kubernetes-validations:
              - rule: >-
                  size(dyn(self)) ==
                  (has(self.ingress) ? 1 : 0) + (has(self.egress) ? 1 : 0)
                message: &bare a key has no value, which would allow everything. Give it one, or leave it out
              - rule: (has(self.ingress) || !has(oldSelf.ingress)) && (has(self.egress) || !has(oldSelf.egress))
                message: "a direction has lost all its rules. To open it, write {priority: 65535, action: allow}"
              properties:
                ingress:
                  description: The rule with the lowest priority number that matches decides. If none matches, the packet is dropped.
                  type: array
                  nullable: true
                  minItems: 1
                  maxItems: 1024
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [priority]
                  items:
                    type: object
                    required: [priority, action]
                    x-kubernetes-validations:
                    - rule: >-
                        size(dyn(self)) ==
                        (has(self.priority) ? 1 : 0) + (has(self.action) ? 1 : 0) + (has(self.cidr) ? 1 : 0) +
                        (has(self.protocol) ? 1 : 0) + (has(self.ports) ? 1 : 0)
                      message: *bare
                    - &portsFit
                      rule: >-
                        !has(self.ports) || has(self.protocol) && (self.protocol in [6, 17, 132] ||
                        self.protocol in ['tcp', 'udp', 'sctp', 'TCP', 'UDP', 'SCTP', 'Tcp', 'Udp', 'Sctp', 'tls', 'http', '6', '17', '132'])
                      message: ports need protocol tcp, udp or sctp
                    properties:
                      priority: &priority {type: integer, minimum: 1, maximum: 65535}
                      action: &action {type: string, enum: [allow, deny]}
                      cidr: &cidr
                        type: string
                        nullable: true
                        maxLength: 49
                        format: cidr
                        anyOf:
                        - &ipv4
                          pattern: '^(?<an_IPv4_prefix>((25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)\.){3}(25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)/\d+)$'
                          allOf: [{pattern: '{{ include "mknet.noHostBits" . }}'}]
                        - pattern: ':' # mknetd checks the host bits of IPv6
                      protocol: &protocol
                        x-kubernetes-int-or-string: true
                        nullable: true
                        # Before Kubernetes 1.34, a CEL rule for this field counts as too costly.
                        pattern: '^(?i:all|icmp|tcp|udp|sctp|gre|esp|ah|[0-9]|[1-9][0-9]|1[0-9][0-9]|2[0-4][0-9]|25[0-5])$'
                        minimum: 0
                        maximum: 255
                      ports: &ports
                        description: Destination ports. Without them, the rule matches every packet of the protocol.
                        type: array
                        nullable: true
                        minItems: 1
                        maxItems: 256
                        items:
                          type: object
                          x-kubernetes-validations: [{rule: has(self.port) != has(self.portRange), message: needs exactly one of port and portRange}]
                          properties:
                            port: &port {type: integer, minimum: 1, maximum: 65535}
                            portRange:
                              type: object
                              required: [from, to]
                              x-kubernetes-validations: [{rule: self.from <= self.to, message: from is higher than to}]
                              properties: {from: *port, to: *port}
                egress:
                  description: The rule with the lowest priority number that matches decides. If none matches, the packet is dropped.
                  type: array
                  nullable: true
                  minItems: 1
                  maxItems: 1024
                  x-kubernetes-list-type: map
                  x-kubernetes-list-map-keys: [priority]
                  items:
                    type: object
                    required: [priority, action]
                    x-kubernetes-validations:
                    - rule: >-
                        size(dyn(self)) ==
                        (has(self.priority) ? 1 : 0) + (has(self.action) ? 1 : 0) + (has(self.cidr) ? 1 : 0) +
                        (has(self.protocol) ? 1 : 0) + (has(self.ports) ? 1 : 0) + (has(self.domain) ? 1 : 0) +
                        (has(self.private) ? 1 : 0)
                      message: *bare
                    - *portsFit
                    - {rule: "!has(self.domain) || !has(self.cidr)", message: has both cidr and domain}
                    - &privateFits {rule: has(self.domain) || !has(self.private), message: private works only with domain}
                    - rule: "!has(self.domain) || self.action == 'allow' || !has(self.protocol) || self.protocol in ['all']"
                      message: a denied name does not resolve, so remove protocol and ports
                    properties:
                      priority: *priority
                      action: *action
                      cidr: *cidr
                      protocol: *protocol
                      ports: *ports
                      domain: &domain
                        description: A name, '*.' and a name for all names below it, or '*'.
                        type: string
                        nullable: true
                        maxLength: 253
                        pattern: '^(\*|(\*\.([\w-]{1,63}\.){0,13}|([\w-]{1,63}\.)*)[\w-]{1,63}\.?)$'
                        not: {pattern: '(^|\.)\d+\.?$'}
                      private: &private {type: boolean, description: The domain also opens private addresses and those of the node.}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: securitygroups.mknet.internal}
  spec:
    group: mknet.internal
    scope: Cluster
    names: {kind: SecurityGroup, plural: securitygroups, singular: securitygroup, shortNames: [sg]}
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          description: A SecurityGroup says which packets its pods may receive and send.
          type: object
          required: [spec]
          x-kubernetes-validations: *name
          properties:
            spec:
              type: object
              x-kubernetes-validations:
              - rule: >-
                  size(dyn(self)) ==
                  (has(self.ingress) ? 1 : 0) + (has(self.egress) ? 1 : 0) + (has(self.egressDefault) ? 1 : 0)
                message: *bare
              - rule: "!has(self.egress) || size(self.egress) > 0 || has(self.egressDefault)"
                message: egress is empty, which would allow everything. Add egressDefault with reject, deny or allow
              - rule: >-
                  has(self.egress) || has(self.egressDefault) ||
                  size(oldSelf.?egress.orValue([])) == 0 && oldSelf.?egressDefault.orValue('allow') == 'allow'
                message: "egress is missing, which would end the limits in force. To open it, write egressDefault: allow"
              properties:
                egressDefault: {type: string, nullable: true, enum: [allow, deny, reject, audit]}
                ingress:
                  type: array
                  maxItems: 1024
                  items:
                    type: object
                    x-kubernetes-validations:
                    - rule: >-
                        size(dyn(self)) ==
                        (has(self.from) ? 1 : 0) + (has(self.protocol) ? 1 : 0) + (has(self.ports) ? 1 : 0)
                      message: *bare
                    - rule: has(self.from) || has(self.protocol)
                      message: "is empty, which would allow everything. Remove the rule, or write protocol: all"
                    - *portsFit
                    properties:
                      protocol: *protocol
                      ports: *ports
                      from:
                        description: Without this key, the rule matches packets of every peer.
                        type: array
                        nullable: true
                        minItems: 1
                        maxItems: 256
                        items:
                          type: object
                          x-kubernetes-validations: [{rule: has(self.cidr) != has(self.securityGroupRef), message: needs exactly one of cidr and securityGroupRef}]
                          properties:
                            cidr: &peerCIDR {<<: *cidr, nullable: false}
                            securityGroupRef: &ref
                              type: object
                              required: [name]
                              properties:
                                name: &refName {type: string, maxLength: 63, pattern: '^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$'}
                egress:
                  type: array
                  nullable: true
                  maxItems: 1024
                  items:
                    type: object
                    x-kubernetes-validations:
                    - rule: >-
                        size(dyn(self)) ==
                        (has(self.to) ? 1 : 0) + (has(self.protocol) ? 1 : 0) + (has(self.ports) ? 1 : 0)
                      message: *bare
                    - rule: has(self.to) && size(self.to) > 0
                      message: needs peers in `to`. For every address, write the cidrs 0.0.0.0/0 and ::/0
                    - *portsFit
                    anyOf: # tls and http need peers that are all domains
                    - properties: {protocol: {not: {enum: [tls, http]}}}
                    - {required: [to], properties: {to: {minItems: 1, items: {required: [domain]}}}}
                    properties:
                      protocol:
                        x-kubernetes-int-or-string: true
                        nullable: true
                        pattern: '^(tls|http|(?i:all|icmp|tcp|udp|sctp|gre|esp|ah|[0-9]|[1-9][0-9]|1[0-9][0-9]|2[0-4][0-9]|25[0-5]))$'
                        minimum: 0
                        maximum: 255
                      ports: *ports
                      to:
                        description: The peers. For every address, write the cidrs 0.0.0.0/0 and ::/0.
                        type: array
                        maxItems: 256
                        items:
                          type: object
                          x-kubernetes-validations:
                          - rule: "has(self.domain) ? !has(self.cidr) && !has(self.securityGroupRef) : has(self.cidr) != has(self.securityGroupRef)"
                            message: needs exactly one of cidr, securityGroupRef and domain
                          - *privateFits
                          - {rule: has(self.domain) || !has(self.address), message: address works only with domain}
                          properties:
                            cidr: *peerCIDR
                            securityGroupRef: *ref
                            domain: {<<: *domain, nullable: false}
                            private: *private
                            address: {type: string, maxLength: 45, anyOf: [{format: ipv4}, {format: ipv6}], description: The DNS proxy answers with this address.}
- apiVersion: apiextensions.k8s.io/v1
  kind: CustomResourceDefinition
  metadata: {name: attachments.mknet.internal}
  spec:
    group: mknet.internal
    scope: Cluster
    names: {kind: Attachment, plural: attachments, singular: attachment}
    versions:
    - name: v1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          description: An Attachment gives SecurityGroups to pods, and a NetworkACL to subnets.
          type: object
          required: [spec]
          x-kubernetes-validations: *name
          properties:
            spec:
              type: object
              x-kubernetes-validations:
              - rule: has(self.networkACLRef) == (size(self.?subnets.orValue([])) + size(self.?pools.orValue([])) > 0)
                message: networkACLRef and subnets or pools need each other
              - rule: (size(self.?securityGroupRefs.orValue([])) > 0) == (size(self.?endpoints.orValue([])) > 0)
                message: securityGroupRefs and endpoints need each other
              - rule: has(self.networkACLRef) || size(self.?securityGroupRefs.orValue([])) > 0
                message: attaches nothing, give networkACLRef or securityGroupRefs
              properties:
                networkACLRef: *ref
                # Only IPv4: a node that refuses a subnet drops the whole Attachment, and so opens its pods.
                subnets: {type: array, maxItems: 1024, x-kubernetes-list-type: set, items: {type: string, maxLength: 18, allOf: [*ipv4]}}
                pools: {type: array, maxItems: 1024, x-kubernetes-list-type: set, items: *refName}
                securityGroupRefs: {type: array, maxItems: 1024, x-kubernetes-list-type: map, x-kubernetes-list-map-keys: [name], items: *ref}
                endpoints:
                  type: array
                  maxItems: 1024
                  items:
                    type: object
                    x-kubernetes-validations: [{rule: has(self.network) || has(self.__namespace__) || has(self.name), message: "selects every pod, give network, namespace or name"}]
                    properties:
                      network: &word
                        description: The whole name. '*' stands for any text.
                        type: string
                        maxLength: 253
                        x-kubernetes-validations:
                        - rule: self.matches('^[!-~]+$')
                          message: want ASCII characters without white space
                      namespace: *word
                      name:
                        description: The name of a pod. '*' stands for any text.
                        type: string
                        maxLength: 253
                        x-kubernetes-validations:
                        - rule: self.matches(r'^[!-.0->@-Z\]-~]+$')
                          message: want the name of a pod, with '*' for any text
