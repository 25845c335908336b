#!/bin/bash
# nodes.sh: changes the nodes of the cluster that is up, and the network between them. node2 keeps
# a small pod range.
set -eu
. "$(dirname "$0")/checks.sh"
namespace nodes
pod nodes/a node1
pod nodes/b node2
pod nodes/host node1 '.spec.hostNetwork = true'
pod nodes/sink node1 '.spec.containers[0].command = ["socat", "-u", "UDP6-RECV:7000", "STDOUT"]'
a=$(ip_of nodes/a) b=$(ip_of nodes/b) a6=$(ip6_of nodes/a) b6=$(ip6_of nodes/b)
k -n nodes expose pod b --port 8080 > /dev/null
soon "a pod on the host's network reaches a remote pod without root" '^from ' call nodes/host "$b"
check "in IPv6 too" '^from fd00:244:' call nodes/host "$b6"
soon "it reaches that pod's Service" '^from ' call nodes/host "$(k -n nodes get service b -o 'jsonpath={.spec.clusterIP}')"
check "an unused address of the node's range is refused" "no route to host" host_call node1 "${a%.*}.250"
forge() { # SOURCE POD NODE: sends a forged datagram, and an honest one behind it; prints all that has arrived
	on admin sh -ec "ip route add $2 via $3; ip address add $1 dev lo nodad 2> /dev/null
		echo forged | socat -u - 'UDP:$(at "$2" 7000),bind=$(at "$1" 0)'
		ip address delete $1 dev lo 2> /dev/null
		echo $2 | socat -u - 'UDP:$(at "$2" 7000)'; ip route delete $2"
	k -n nodes logs sink | grep -Fx -e forged -e "$2" | sort -u | xargs
}
sink=$(ip_of nodes/sink) sink6=$(ip6_of nodes/sink)
on node1 sysctl -qw net.ipv4.conf.eth0.rp_filter=2 # as Debian and Ubuntu have it
soon "a machine beside the nodes cannot use a pod's address" "^$sink$" forge "$b" "$sink" "${address[node1]}"
soon "nor in IPv6" "^$sink6$" forge "$b6" "$sink6" "${address6[node1]}"
soon "a pod replies to a socket that is bound to another node's address" "${address[node1]}" \
	on node1 socat -lf /dev/null -T 1 -u "TCP:$b:8080,bind=${address[node1]},connect-timeout=5" -
healthy() { doctor && echo healthy; }
soon "doctor finds nothing on healthy nodes" '^healthy$' healthy

on node2 iptables -I INPUT -p udp --dport 4789 -j DROP
check "doctor names a closed port" "between node1 and node2 .*UDP port 4789 is probably closed" doctor node1
on node2 iptables -D INPUT -p udp --dport 4789 -j DROP
on admin ip link set node2 mtu 1400
check "doctor names a small MTU of the switch" "between node1 and node2 .*1450 bytes are lost" doctor node1
on admin ip link set node2 mtu 1500

on admin sh -ec "ip link add vx up type vxlan id 42 dstport 4789 remote ${address[node1]}; ip address add 172.16.0.1/24 dev vx"
on node1 sh -ec "ip link add vx up type vxlan id 42 dstport 4789 remote ${address[admin]}; ip address add 172.16.0.2/24 dev vx"
soon "another VXLAN network works on the same port" '^from 172.16.0.1$' host_call admin 172.16.0.2
on node1 ip link delete vx

on node2 sh -ec "ip link add jumbo up mtu 9000 type veth peer name far; ip link set far up
	ip address add 192.168.78.2/24 dev jumbo; ip route replace default via 192.168.78.1"
pod nodes/jumbo node2
soon "a pod has the tunnel's MTU beside a NIC with jumbo frames" '^1450$' inside nodes/jumbo cat /sys/class/net/eth0/mtu
on node2 sh -ec "ip route replace default via ${address[admin]}; ip link delete jumbo"

node_json() { # NAME ADDRESS_TYPE ADDRESS RANGE...
	jq -n --arg name "$1" --arg type "$2" --arg address "$3" --args \
		'{apiVersion: "v1", kind: "Node", metadata: {$name}, spec: {podCIDRs: $ARGS.positional}, status: {addresses: [{$type, $address}]}}' "${@:4}"
}
node_json lost InternalIP 192.168.79.9 10.244.90.0/24 | k create -f - > /dev/null
on node1 ip route add unreachable 192.168.79.0/24
on node1 iptables-legacy -A INPUT -p tcp --dport 9 -j ACCEPT
configure "" "routes: direct, ipv6: true"
restart_daemons
check "a node without Linux gets no mknetd" '^true true$' daemons
check "direct routes are made beside an unreachable node" "via ${address[node2]} dev eth0" on node1 ip route get "$b"
soon "they carry packets" "^from $a$" call nodes/a "$b"
check "IPv6 has direct routes too" "via ${address6[node2]} dev eth0" on node1 ip route get "$b6"
soon "they carry packets" "^from $a6$" call nodes/a "$b6"
check "doctor names only the unreachable node" 'between node1 and lost \([0-9.]*\), no packet' doctor node1
check "one rule of iptables-legacy does not move mknet's rules there" '^0$' on node1 sh -c 'iptables-legacy-save | grep -c MKNET'
on node1 iptables-legacy -F INPUT
k delete node lost > /dev/null
configure "" "vxlanPort: 8472"
restart_daemons
check "the tunnel takes another port" "dstport 8472" on node1 ip -d link show mknet-vxlan
soon "it carries packets" "^from $a$" call nodes/a "$b"
soon "running pods keep IPv6 without the key ipv6" "^from $a6$" call nodes/a "$b6"

# node2 joins again, without a reboot: with other ranges, and only an external address.
k drain node2 --force --ignore-daemonsets &> "$state/log/drain"
on node2 sh -c 'kill -KILL $(pidof kubelet)'
k delete node node2 > /dev/null
node_json node2 ExternalIP "${address[node2]}" 10.244.91.0/29 fd00:91::/64 | jq '.metadata.labels."kubernetes.io/os" = "linux"' | k create -f - > /dev/null
start_kubelet node2 --cloud-provider external
soon "a node with another range reaches remote pods from it" '^from 10.244.91.0$' host_call node2 "$a"
check "it has only an external address" '^ExternalIP$' k get node node2 -o 'jsonpath={.status.addresses[?(@.type!="Hostname")].type}'
soon "a dual-stack node without the key ipv6 gets a warning" "IPv4 only" condition node2 NetworkUnavailable

for i in {1..7}; do pod_json "nodes/fill$i" node2; done | apply
soon "a full range fails the start of a pod" "in use|no free|exhausted" k -n nodes get events --field-selector reason=FailedCreatePodSandBox
soon "the other pods have their network" "^from $a$" call nodes/a 10.244.91.2
check "the node stays Ready" "timed out" k wait --for condition=Ready=false --timeout 12s node/node2
soon "so does mknetd" '^true true$' daemons
check "doctor's advice fits a pod" ": kubectl -n kube-system exec" doctor node2
