#!/bin/bash
# smoke.sh: tries all ways to a pod in the cluster that is up. It prints one line for each.
. "$(dirname "$0")/checks.sh"
get() { k exec "$1" -- timeout 10 wget -q -O - "http://$2/cgi-bin/who"; } # prints the pod's name and the caller's address

k apply -f "$here/smoke.yaml" > /dev/null
check "four pods start" "successfully rolled out" k rollout status deployment/web --timeout 180s
# Sorted by node: a and b are on the first, c is on the second.
mapfile -t pods < <(k get pods -l app=web --sort-by .spec.nodeName -o 'jsonpath={range .items[*]}{.metadata.name} {.status.podIPs[*].ip}{"\n"}{end}')
read -r a ip_a second_a <<< "${pods[0]}"
read -r b ip_b second_b <<< "${pods[1]}"
read -r c ip_c second_c <<< "${pods[3]}"
service=$(at "$(k get service web -o 'jsonpath={.spec.clusterIP}')" 80)
check "pods have IPv$first first" "^$(ordered '10[0-9.]*' 'fd00:244:[0-9a-f:]*')$" echo "$ip_a,$second_a"
check "pod to a pod of its node" "^$b $ip_a$" get "$a" "$(at "$ip_b" 8080)"
check "the same in the second family" "^$b $second_a$" get "$a" "$(at "$second_b" 8080)"
check "pod to a pod of the other node" "^$c $ip_a$" get "$a" "$(at "$ip_c" 8080)"
check "the same in the second family" "^$c $second_a$" get "$a" "$(at "$second_c" 8080)"
soon "pod to a service" "^web-" get "$a" "$service"
check "pod to a service by name" "^web-" get "$a" web
all() { # repeat, because kube-proxy chooses the pods at random
	local seen=
	for _ in $(seq 200); do
		seen=$(sort -u <<< "$seen"$'\n'"$(get "$a" "$service" | cut -d ' ' -f 1)")
		[ "$(grep -c web- <<< "$seen")" != 4 ] || break
	done
	grep -c web- <<< "$seen"
}
check "a service reaches all its pods, the caller too" "^4$" all
check "node to a service" "^web-" on node1 setpriv --reuid 101 --clear-groups timeout 10 busybox wget -q -O - "http://$service/cgi-bin/who"
check "a user of a node to a pod of the other node" "^$c " on node1 setpriv --reuid 101 --clear-groups curl -gsSm 10 "$(at "$ip_c" 8080)/cgi-bin/who"
soon "outside to a node port, and on to the other node" "^$c " on admin curl -sSm 3 "${address[node1]}:30080/cgi-bin/who"
soon "the same with a FORWARD policy of DROP" "^$a " on admin curl -sSm 3 "${address[node2]}:30080/cgi-bin/who"
soon "the same in IPv6" "^($a|$b) " on admin curl -gsSm 3 "[${address6[node2]}]:30080/cgi-bin/who"
check "pod to the API server" "open" k exec "$a" -- sh -c 'nc -w 10 $KUBERNETES_SERVICE_HOST 443 < /dev/null && echo open'
check "logs of a pod" "^ready$" k logs "$a"

check "mknet answers questions" " dst ${address[node2]} " "$here/page.sh" "Troubleshoot" "s/POD/$a/; s/TO:PORT/$c:8080/; s/NODE/node1/"
# "a" may reach "c", which is on the other node, and "b" may not.
apply <<- END
	apiVersion: mknet.internal/v1
	kind: SecurityGroup
	metadata: {name: shop}
	spec: {ingress: [{protocol: all}]}   # only a label: without this rule the group would close ingress
	---
	apiVersion: mknet.internal/v1
	kind: SecurityGroup
	metadata: {name: web}
	spec: {ingress: [{from: [{securityGroupRef: {name: shop}}], protocol: tcp, ports: [{port: 8080}]}]}
	---
	apiVersion: mknet.internal/v1
	kind: Attachment
	metadata: {name: shop}
	spec: {securityGroupRefs: [{name: shop}], endpoints: [{namespace: default, name: "$a"}]}
	---
	apiVersion: mknet.internal/v1
	kind: Attachment
	metadata: {name: web}
	spec: {securityGroupRefs: [{name: web}], endpoints: [{namespace: default, name: "$c"}]}
END
soon "a SecurityGroup keeps others out" "timed out" k exec "$b" -- nc -w 2 "$ip_c" 8080
soon "a SecurityGroup lets in a pod of the other node" "^$c $ip_a$" get "$a" "$(at "$ip_c" 8080)"
check "it keeps others out in the second family" "timed out" k exec "$b" -- nc -w 2 "$second_c" 8080
check "and lets that pod in" "^$c $second_a$" get "$a" "$(at "$second_c" 8080)"
check "kubectl mknet finds the drop on the other node" "^DROPPED: eBPF .* sg drop" on admin "$repo/deploy/kubectl-mknet" trace "$b" "$c:8080" $([ "$first" = 4 ] || echo -6)
k delete attachments,securitygroups --all > /dev/null

name_of() { echo "${1//[.:]/-}.default.pod.cluster.local"; }
apply <<- END
	apiVersion: mknet.internal/v1
	kind: SecurityGroup
	metadata: {name: by-name}
	spec:
	  egressDefault: reject
	  egress:
	  - to: [{domain: $(name_of "$ip_c"), private: true}, {domain: alias.test, address: "$second_c", private: true}]
	  - {to: [{domain: tls.test, address: "$ip_b", private: true}], protocol: tls, ports: [{port: 8080}]}
	---
	apiVersion: mknet.internal/v1
	kind: Attachment
	metadata: {name: by-name}
	spec: {securityGroupRefs: [{name: by-name}], endpoints: [{namespace: default, name: $a}]}
END
check "the resolvers run" "successfully rolled out" k -n kube-system rollout status daemonset/mknet-names --timeout 180s
soon "a name that no rule lists does not resolve" "bad address" get "$a" "$(name_of "$ip_b"):8080"
soon "a listed name opens its address" "^$c $ip_a$" get "$a" "$(name_of "$ip_c"):8080"
soon "a name resolves to the address of its rule" "^$c $second_a$" get "$a" alias.test.:8080
check "a tls rule connects, and resets plain HTTP" "reset by peer|error getting response" get "$a" tls.test.:8080
k delete attachments,securitygroups --all > /dev/null
k delete -f "$here/smoke.yaml" > /dev/null
