#!/bin/bash
# reuse.sh: tests in the cluster that is up that an address does not lend a pod's rights to its next holder.
set -eu
. "$(dirname "$0")/checks.sh"
namespace reuse
pod reuse/db node1
pod reuse/open node1
pod reuse/client node2
policy reuse/db '{podSelector: {matchLabels: {name: db}}, ingress: [{from: [{podSelector: {matchLabels: {name: client}}}]}]}'
db=$(ip_of reuse/db) open=$(ip_of reuse/open) client=$(ip_of reuse/client)
db6=$(ip6_of reuse/db) open6=$(ip6_of reuse/open) client6=$(ip6_of reuse/client)
soon "the client reaches db" "^from $client$" call reuse/client "$db"

sandbox() {
	on node2 ctr -n k8s.io containers list -q \
		'labels."io.kubernetes.pod.namespace"==reuse,labels."io.cri-containerd.kind"==sandbox' |
		grep -Fx "$(on node2 ctr -n k8s.io tasks list -q)"
}
kill_sandbox() { on node2 ctr -n k8s.io tasks kill --signal KILL "$1"; }
signal_kubelet() { on node2 sh -c "kill -$1 \$(pidof kubelet)"; }
cni() { # VERB CONTAINER [NAMESPACE ARGUMENTS]: calls mk-cni on node2, as a second runtime does
	on node2 cat /etc/cni/net.d/10-mknet.conflist | jq '.plugins[0] + {name, cniVersion}' |
		on node2 env CNI_COMMAND="$1" CNI_CONTAINERID="$2" CNI_NETNS="${3:-}" CNI_ARGS="${4:-}" \
			CNI_IFNAME=eth0 CNI_PATH=/opt/cni/bin /opt/cni/bin/mk-cni
}
heir_call() { on node2 nsenter --net=/run/netns/heir /run/busy call "$(at "$1" 8080)"; }
losses() { k get node node2 -o json | jq -r '.metadata.annotations."mknet.internal/lost-addresses" // "none"'; }
of_client() { k -n reuse get pod client -o "jsonpath={$1}"; }

kill_sandbox "$(sandbox)"
soon "kubelet replaces a lost sandbox" '^1 true$' of_client ".status.containerStatuses[0]['restartCount','ready']"
soon "the pod has its address again" "^from $client$" call reuse/client "$db"
check "the Node has not changed for that" '^none$' losses

# While kubelet is stopped, the client's status keeps the address.
lost=$(sandbox)
trap 'signal_kubelet CONT' EXIT
signal_kubelet STOP
kill_sandbox "$lost"
cni DEL "$lost"
on node2 ip netns add heir
check "another endpoint gets the address on request" "\"$client/" cni ADD heir /run/netns/heir "IP=$client"
check "its first packet to db is dropped" timeout heir_call "$db"
check "in IPv6 too" timeout heir_call "$db6"
check "it reaches a pod without a policy" "^from $client$" heir_call "$open"
check "in IPv6 too" "^from $client6$" heir_call "$open6"
check "the client's status still has the address" "^$client$" of_client .status.podIP
check "the Node lists it as lost" "^$(of_client .metadata.uid)=$client " losses
signal_kubelet CONT

soon "the client reaches db from a new address" '^from ' call reuse/client "$db"
soon "the Node lists nothing again" '^none$' losses
check "the other endpoint stays out" timeout heir_call "$db"
cni DEL heir /run/netns/heir
on node2 ip netns delete heir
k delete namespace reuse > /dev/null
