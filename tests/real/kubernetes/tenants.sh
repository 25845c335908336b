#!/bin/bash
# tenants.sh: tests in the cluster that is up that policies hold, whatever another tenant writes.
set -eu
. "$(dirname "$0")/checks.sh"
namespace shop
namespace tenant
k label namespace tenant pod-security.kubernetes.io/enforce=baseline > /dev/null
k -n tenant create rolebinding edit --clusterrole edit --user tenant > /dev/null
pod shop/a node1
pod shop/b node2 '.spec.containers[0].ports = [{name: "metrics", containerPort: 8080}]'
a=$(ip_of shop/a) b=$(ip_of shop/b) a6=$(ip6_of shop/a) b6=$(ip6_of shop/b)
open() { soon "$1" "^from $a$" call shop/a "$b"; }
closed() { soon "$1" timeout call shop/a "$b"; }
open "without a policy, a reaches b"

policy shop/b '{podSelector: {matchLabels: {name: b}}}'
closed "a policy closes b"
uid=$(k -n shop get pod b -o 'jsonpath={.metadata.uid}')
pod_json tenant/copy node2 ".metadata.annotations.\"kubernetes.io/config.mirror\" = \"$uid\"" | apply --as tenant
check "b stays closed beside a tenant's pod that claims its UID" timeout call shop/a "$b"
k -n tenant delete pod copy --ignore-not-found > /dev/null
check "b stays closed after that pod is gone" timeout call shop/a "$b"

range=$(k get node node1 -o 'jsonpath={.spec.podCIDR}')
policy shop/b "{podSelector: {matchLabels: {name: b}}, ingress: [{from: [{ipBlock: {cidr: ${range%/*}/32}}]}]}"
soon "a policy admits another node by the first address of its range" "^from ${range%/*}$" host_call node1 "$b"
k -n shop delete networkpolicy b > /dev/null
open "b opens when its policy is deleted"

egress() { policy shop/a "{podSelector: {matchLabels: {name: a}}, policyTypes: [Egress], egress: [$1]}"; }
holes=$(for i in {1..1000}; do printf '%s, ' "$((11 + i % 100)).$((i * 7 % 256)).$((i / 4)).$((i % 251))/32"; done)
egress "{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [$holes $b/32]}}]}"
closed "one of 1,001 exceptions closes b"
egress "{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [$holes]}}]}"
open "the other 1,000 leave it open"
check "0.0.0.0/0 opens no IPv6 address" timeout call shop/a "$b6"
egress "{to: [{ipBlock: {cidr: '::/0', except: ['$a6/128']}}]}"
soon "::/0 does" "^from $a6$" call shop/a "$b6"
egress "{to: [{ipBlock: {cidr: 0.0.0.0/0, except: [$(for i in {0..2999}; do printf '11.%d.%d.1/32, ' $((i / 250)) $((i % 250)); done)]}}]}"
soon "3,000 exceptions get an Event" "NotEnforced.*egress of a selected pod is closed" k -n shop get events --field-selector involvedObject.kind=NetworkPolicy
apply <<< $'---\n{apiVersion: mknet.internal/v1, kind: Attachment, metadata: {name: typo}, spec: {securityGroupRefs: [{name: wbe}], endpoints: [{namespace: none}]}}'
soon "so does a reference to a missing document" 'NotEnforced.*"wbe" does not exist' k describe attachment typo
k delete attachment typo > /dev/null

k -n shop delete networkpolicy a > /dev/null
long_policy() { # NAME POD EXCEPTIONS
	jq -cn --arg name "$1" --arg pod "$2" --argjson n "$3" '{
		apiVersion: "networking.k8s.io/v1", kind: "NetworkPolicy", metadata: {namespace: "shop", $name},
		spec: {podSelector: {matchLabels: {name: $pod}}, policyTypes: ["Egress"],
			egress: [{to: [{ipBlock: {cidr: "0.0.0.0/0", except: [range($n) | "11.\(. / 256 | floor).\(. % 256).0/25"]}}]}]}}'
}
long_policy huge a 60000 | k create -f - > /dev/null
soon "a policy of 1 MB gets an Event" "NotEnforced.*it has 60011 items" k -n shop get events --field-selector involvedObject.name=huge
{ for i in {1..5}; do long_policy "long$i" none 30000; done; long_policy newest a 1; } | k create -f - > /dev/null
soon "so do too many long ones" "NotEnforced.*all newer ones" k -n shop get events --field-selector involvedObject.name=long5
check "these policies allow nothing" timeout call shop/a "$b"
k -n shop delete networkpolicy long1 > /dev/null
open "the newest policy works as soon as it fits"
k -n shop delete networkpolicies --all > /dev/null

egress ""
closed "an empty egress policy closes a"
# No kubelet starts this pod: its node does not exist.
pod_json tenant/ports nowhere '.spec.containers = [range(1025) | {name: "c\(.)", image: "none", ports: [{name: "metrics", containerPort: (10000 + 2 * .)}]}]' |
	k create --as tenant -f - &> "$state/log/ports"
k -n tenant patch pod ports --subresource status -p '{"status": {"podIP": "10.244.200.2", "podIPs": [{"ip": "10.244.200.2"}]}}' &>> "$state/log/ports"
egress "{to: [{namespaceSelector: {}}], ports: [{port: metrics}]}"
open "a named port works beside a tenant's pod with 1,025 numbers for it"
check "that pod was there meanwhile" deleted k -n tenant delete pod ports --force
k -n shop delete networkpolicy a > /dev/null

# PodSecurity refuses the mirror of this pod, so the API server never has it.
pod_json tenant/static node2 '.spec.volumes = [{name: "host", hostPath: {path: "/run"}}]' | on node2 tee /etc/kubernetes/static/pod.json > /dev/null
soon "a static pod without its mirror is told why it waits" "mirror.*PodSecurity" k -n tenant get events --field-selector reason=FailedCreatePodSandBox
on node2 rm /etc/kubernetes/static/pod.json

k create -f "$bin/cnp-v1alpha2.yaml" > /dev/null
k wait --for condition=Established -f "$bin/cnp-v1alpha2.yaml" > /dev/null
restart_daemons # or they would find the new kind after a minute
k -n shop expose pod b --cluster-ip None --port 8080 > /dev/null
k -n shop expose pod b --cluster-ip None --port 8080 --name unlisted > /dev/null
open "a reaches b before the ClusterNetworkPolicy"
apply << END
apiVersion: policy.networking.k8s.io/v1alpha2
kind: ClusterNetworkPolicy
metadata: {name: shop}
spec:
  tier: Admin
  priority: 1
  subject: {namespaces: {matchLabels: {kubernetes.io/metadata.name: shop}}}
  egress:
  - {action: Accept, to: [{domainNames: [b.shop.svc.cluster.local]}]}
  - action: Accept
    to: [{pods: {namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}, podSelector: {matchLabels: {k8s-app: kube-dns}}}}]
    protocols: [{udp: {destinationPort: {number: 53}}}]
  - {action: Deny, to: [{networks: [0.0.0.0/0, '::/0']}]}
END
closed "a ClusterNetworkPolicy of v1alpha2 is enforced"
check "in IPv6 too" timeout call shop/a "$b6"
soon "a name outside of domainNames resolves, but opens nothing" "$b:8080.*timeout" call shop/a unlisted.shop.svc.cluster.local.
soon "a name in domainNames opens its address" "^from $a$" call shop/a b.shop.svc.cluster.local.
apply <<- END
	apiVersion: mknet.internal/v1
	kind: SecurityGroup
	metadata: {name: detour}
	spec: {egress: [{to: [{domain: b.shop.svc.cluster.local, address: "$a", private: true}]}]}
	---
	apiVersion: mknet.internal/v1
	kind: Attachment
	metadata: {name: detour}
	spec: {securityGroupRefs: [{name: detour}], endpoints: [{namespace: shop, name: a}]}
END
soon "a group cannot give that name another address" "no such host" call shop/a b.shop.svc.cluster.local.
k delete attachment/detour securitygroup/detour > /dev/null
soon "without the group, it opens its address again" "^from $a$" call shop/a b.shop.svc.cluster.local.
k patch clusternetworkpolicy shop --type json -p '[{"op": "remove", "path": "/spec/egress/0"}]' > /dev/null
closed "the address closes with its name"
k delete -f "$bin/cnp-v1alpha2.yaml" > /dev/null
open "the policy ends with its kind"
k delete namespace shop tenant --wait=false > /dev/null
