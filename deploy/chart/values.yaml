# `make image` writes bin/mknet.tar. If you push it to a registry, name it here.
image: localhost/mknet:latest
imagePullSecrets: []

# The directories of the node in which the container runtime looks for CNI plugins and lists.
cni:
  binDir: /opt/cni/bin
  confDir: /etc/cni/net.d

# vxlan, or direct if the network between the nodes carries the addresses of pods.
routes: vxlan

# WireGuard between the nodes, on UDP port 9109: never, prefer or require. In a running cluster,
# go through prefer in both directions: docs/kubernetes.md.
encrypt: never

# The cluster's whole ranges for pods, such as [10.244.0.0/16]. Without them, packets to a node
# that mknetd does not know yet go to the default gateway. So encrypt: require needs them.
clusterCIDRs: []

# New pods also get an IPv6 address. The nodes need a pod range of each family.
ipv6: false

# Metrics on the node's address, without TLS and without a password.
metrics:
  enabled: true
  port: 9464

# The DNS proxy. Without it, no rule with a domain name opens anything, and an endpoint
# whose SecurityGroups have names resolves none. Other pods ask their DNS servers directly.
names:
  enabled: true
  resources: # on a busy node, the request decides how much CPU time the lookups get
    requests: {cpu: 100m, memory: 32Mi}

# ValidatingAdmissionPolicies that refuse a pod's list in a wrong place, and demand a list in
# namespaces with the label mknet.internal/require-list: docs/kubernetes.md.
admission:
  enabled: true
  # API groups in which a misplaced list only gets a warning, for example because a controller copies
  # annotations to its pods. "" is the core group, and ["*"] means all groups.
  warnOnly: []

# More networks of your site, which a domain name opens only with `private: true`. List your
# global IPv6 prefix, and the cluster's ranges for pods and Services if they are public.
privateRanges: []

# The prefixes of your NAT64, besides 64:ff9b::/96.
nat64Prefixes: []

# The memory includes the eBPF maps. Add 80Mi for IPv6. For a large cluster, see docs/benchmarks.md.
resources:
  requests: {cpu: 50m, memory: 192Mi}

# More keys of docs/reference.md, such as {log: {level: debug}}.
config: {}
