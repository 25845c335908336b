#!/bin/bash
# rollout.sh: rolls out a wrong and then a right configuration in the cluster that is up.
set -eu
. "$(dirname "$0")/checks.sh"
namespace rollout
pod rollout/a node1
pod rollout/b node2
a=$(ip_of rollout/a) b=$(ip_of rollout/b)

scrape() { # as Prometheus does with these annotations
	k -n kube-system get pods -o json |
		jq -r '.items[] | select(.metadata.annotations."prometheus.io/scrape" == "true") | "\(.status.podIP):\(.metadata.annotations."prometheus.io/port")"' |
		while read -r target; do inside rollout/a curl -sSm 10 "$target/metrics"; done | grep -c '^mknet_ready_bool 1'
}
soon "a pod scrapes the metrics of both nodes" '^2$' scrape

# Istio and Linkerd add their plugins in this way.
list=/etc/cni/net.d/10-mknet.conflist
write_list() { on node1 sh -ec 'cat > $0.new; mv $0.new $0' $list; } # an empty list would make the node NotReady
plain=$(on node1 cat $list)
on node1 cp "$repo/bin/tuning" /opt/cni/bin/
jq '.plugins += [{type: "tuning", sysctl: {"net.core.somaxconn": "777"}}]' <<< "$plain" | write_list
on node1 rm /opt/cni/bin/loopback
check "doctor misses loopback" "loopback is missing" doctor node1

ready_since() { k get nodes -o json | jq -r '[.items[].status.conditions[] | select(.type == "Ready") | .status, .lastTransitionTime] | join(" ")'; }
k -n kube-system rollout status daemonset/mknet --timeout 5m > /dev/null
before=$(ready_since)
configure "conectionLimit: 20000"
k -n kube-system rollout restart daemonset/mknet > /dev/null
# kubelet asks for STATUS every 5 s, and the rollout would go on after 10 s.
check "a rollout with a typo does not succeed" "timed out" k -n kube-system rollout status daemonset/mknet --timeout 25s
soon "doctor shows why mknetd does not start" "mknetd does not run.*conectionLimit" doctor
check "the rollout stops at the first node" '^false true$' daemons
check "running pods keep their network" "^from $a$" call rollout/a "$b"

k -n kube-system patch configmap mknet -p '{"data": {"config.yaml": "mtu: 0"}}' > /dev/null
k -n kube-system rollout restart daemonset/mknet > /dev/null
soon "mknetd does not start if the line stateDir is lost" "mknetd does not run.*would lose their network" doctor
check "running pods keep their network then, too" "^from $a$" call rollout/a "$b"

configure "metricsAddress: 0.0.0.0:9464"
check "a corrected rollout succeeds" "successfully rolled out" "$here/page.sh" "Upgrade and configure"
check "both nodes were Ready all the time, so no pod is evicted" "^$before$" ready_since
check "metricsAddress may be any address" '^mknet_ready_bool 1' on node2 curl -sS 127.0.0.1:9464/metrics
pod rollout/chained node1
soon "a chained plugin still runs, and loopback is back" '^777$' inside rollout/chained cat /proc/sys/net/core/somaxconn

write_list <<< "$plain"
configure ""
k delete namespace rollout --wait=false > /dev/null
