#!/bin/bash
# dns.sh: tests the lookups of pods with a list in the cluster that is up: their rate, their Events,
# and a DNS cache on the node.
set -eu
. "$(dirname "$0")/checks.sh"
namespace dns
namespace stock
domain=svc.cluster.local link_local=169.254.20.10
client() { # NAME LIST [JQ_EDIT]: a pod with six search domains, which repeats no query
	pod "dns/$1" node2 ".metadata.annotations.\"mknet.internal/allow\" = \"$2\" | ${3:-.} |"'
		.spec.dnsConfig.searches += ["zone.c.cloud.internal", "c.cloud.internal", "cloud.internal"] |
		.spec.dnsConfig.options = [{name: "ndots", value: "5"}, {name: "attempts", value: "1"}]'
}
warnings() { # POD
	echo "[$(k -n dns get events --field-selector "source=mknetd,type=Warning,involvedObject.name=$1" -o 'jsonpath={.items[*].message}')]"
}
# getent calls glibc's getaddrinfo for each name. This name has four dots, so it takes 14 queries.
lookups() { # POD: 500 a second, for 8 s
	inside "$1" bash -c '
		names=$(yes "$0" | head -n 125)
		for _ in {1..32}; do
			getent ahosts $names | grep -c "STREAM $0" &
			sleep 0.25
		done | awk "{sum += \$1} END {printf sum}"
		echo " answers in $SECONDS s"' "db.stock.$domain"
}
resolves() { inside "$1" getent ahosts "$2" || echo "no answer"; } # POD NAME

pod stock/db node1
k -n stock expose pod db --cluster-ip None --port 8080 > /dev/null
list="db.stock.$domain:8080/private kubernetes.default.$domain/private vm.c.cloud.internal"
for name in busy flood cached; do client $name "$list"; done
client wild "*"
client direct "$list" ".spec.dnsPolicy = \"None\" |
	.spec.dnsConfig = {nameservers: [\"$link_local\"], searches: [\"dns.$domain\", \"$domain\", \"cluster.local\"]}"
db=$(ip_of stock/db)
k -n dns wait --for condition=Ready --timeout 5m pods --all > /dev/null

soon "a short name resolves" "^$db " resolves dns/busy db.stock
check "so does the API server's" STREAM resolves dns/busy kubernetes.default.svc
check "and one of the cloud" "^192.0.2.7 " resolves dns/busy vm
check "Go's resolver finds it too" "^from " call dns/busy db.stock
result=$(lookups dns/busy)
check "a pod loses no lookup: $result" "^4000 " echo "$result"
result=$(lookups dns/wild)
check "nor does one that lists all names: $result" "^4000 " echo "$result"
inside dns/flood busy flood "$(at "$dns" 53)" 8 &
(sleep 4 && resolves dns/busy paste.example &> /dev/null) &
result=$(lookups dns/busy)
check "nor does a pod beside a flood: $result" "^4000 " echo "$result"
wait
soon "the flood's Event names the limit" "8000 a second.*names.rate" warnings flood
soon "the busy pod's Event has only the denied name" '^\[denied: paste.example\]$' warnings busy
check "the other pod has none" '^\[\]$' warnings wild

# CoreDNS plays NodeLocal DNSCache, with its link and its rules.
cache_rules() { # -I|-D ADDRESS
	on node2 sh -ec 'for protocol in tcp udp; do
		iptables $0 PREROUTING -t raw -p $protocol -d $1 --dport 53 -j NOTRACK
		iptables $0 OUTPUT -t raw -p $protocol -d $1 --dport 53 -j NOTRACK
		iptables $0 OUTPUT -t raw -p $protocol -s $1 --sport 53 -j NOTRACK
		iptables $0 INPUT -p $protocol -d $1 --dport 53 -j ACCEPT
		iptables $0 OUTPUT -p $protocol -s $1 --sport 53 -j ACCEPT
	done' "$@"
}
allow_dns_at() { # ADDRESS
	local rule="{to: [{ipBlock: {cidr: $1/32}}], ports: [{port: 53, protocol: UDP}, {port: 53}]}"
	policy dns/egress "{podSelector: {}, policyTypes: [Egress], egress: [$rule, {ports: [{port: 8080}]}]}"
}
allow_dns_at "$dns"
soon "without a cache, the Service's address is no right to the cluster's names" "no answer" resolves dns/cached db.stock
soon "and the Event names the policy" '^\[denied: db.stock \(by NetworkPolicy\)\]$' warnings cached

upstream=$(k -n kube-system get pods -l k8s-app=kube-dns -o 'jsonpath={.items[0].status.podIP}')
on node2 ip link add nodelocaldns type dummy 2> /dev/null || on node2 ip link add nodelocaldns type bridge
for ip in $link_local "$dns"; do on node2 ip address add "$ip/32" dev nodelocaldns; done
corefile=".:53 {\n bind $link_local $dns\n cache 30\n forward . $upstream {\n force_tcp\n }\n}"
pod stock/cache node2 ".spec.hostNetwork = true | .spec.securityContext = {} |
	.spec.containers[0].command = [\"sh\", \"-c\", \"echo '$corefile' > /tmp/conf; exec /coredns -conf /tmp/conf\"]"
wait_for 120 "cache" on node2 dig +tries=1 +time=1 "@$link_local" "db.stock.$domain" > /dev/null
for ip in $link_local "$dns"; do cache_rules -I "$ip"; done
soon "a cache at the Service's address is the cluster's DNS" "^from " call dns/cached db.stock
check "also over TCP" "^$db$" inside dns/cached dig +short +tcp "db.stock.$domain"
check "NOTRACK opens no other name" "no answer" resolves dns/cached kube-dns.kube-system

# As under IPVS, where the cache has only its own address.
cache_rules -D "$dns"
on node2 ip address delete "$dns/32" dev nodelocaldns
allow_dns_at $link_local
soon "a cache at its own address is the cluster's DNS" "^from " call dns/direct db.stock
check "and opens no other name" "no answer" resolves dns/direct kube-dns.kube-system
allow_dns_at 192.0.2.1
soon "a policy that denies the cache leaves no DNS" "no answer" resolves dns/direct db.stock
soon "and the Event names that policy" "$link_local:53/udp \(by NetworkPolicy\)" warnings direct

cache_rules -D $link_local
k -n stock delete pod cache > /dev/null
on node2 ip link delete nodelocaldns
k delete namespace dns stock --wait=false > /dev/null
