#!/bin/bash
# services.sh: tests lists that name Services, in the cluster that is up.
set -eu
. "$(dirname "$0")/checks.sh"
namespace store
namespace depot
k -n store create rolebinding edit --clusterrole edit --user tenant > /dev/null
tenant() { k -n store --as tenant "$@"; }
list() { tenant annotate pod box --overwrite "mknet.internal/allow=$1" > /dev/null; }
service() { # NAMESPACE/NAME POD PORT [JQ_EDIT]
	jq -n --arg namespace "${1%/*}" --arg name "${1#*/}" --arg pod "$2" --argjson port "$3" '{
		apiVersion: "v1", kind: "Service", metadata: {$namespace, $name},
		spec: {ipFamilyPolicy: "RequireDualStack", selector: {name: $pod}, ports: [{$port, targetPort: 8080}]}
	} | '"${4:-.}" | apply
}
cluster_ip() { k -n "${1%/*}" get service "${1#*/}" -o 'jsonpath={.spec.clusterIP}'; }
dial() { inside store/box socat -T 2 -u "TCP${3:-}:$1:$2,connect-timeout=2" -; } # NAME PORT [FAMILY]: with glibc
api() { inside store/box sh -c "curl -ksS -m 5 https://$1/version"; }

pod store/near node1 '.spec.containers[0].ports = [{name: "http", containerPort: 8080}]'
pod store/far node2 '.spec += {hostname: "far", subdomain: "set"}'
pod depot/cache node2
pod store/box node1 '.metadata.annotations."mknet.internal/allow" = ""'
service store/db near 5432 '.spec.ports[0].targetPort = "http"'
service store/twin near 5432
service store/self box 80
service store/set far 8080 '.spec.clusterIP = "None"'
service depot/cache cache 6379
service store/alias none 1 '.spec = {type: "ExternalName", externalName: "cache.depot.svc.cluster.local"}'
near=$(ip_of store/near)
for name in store/far depot/cache store/box; do ip_of $name > /dev/null; done

"$here/page.sh" "List a Service" 's|^kubectl|& -n store --as tenant|' > /dev/null
for name in db db.store db.store.svc db.store.svc.cluster.local; do
	soon "$name reaches the Service" "^from " dial $name 5432
done
for family in 4 6; do soon "a Service of another namespace and node, in IPv$family" "^from " dial cache.depot 6379 $family; done
check "the API server answers without a lookup" '"(gitVersion|kind)"' api "$(at "$(cluster_ip default/kubernetes)" 443)"
check "and by its name" '"(gitVersion|kind)"' api kubernetes.default.svc
check "but not at its node's address" refused call store/box "${address[node1]}" 6443
check "a backend is closed without its Service" refused call store/box "$near"
check "and by another Service" refused call store/box "$(cluster_ip store/twin)" 5432
check "trace names the list" "mknet.internal/allow" on admin "$repo/deploy/kubectl-mknet" trace store/box store/db:5432

service store/db far 5432
k -n store delete pod near > /dev/null
soon "a new backend answers" "^from " dial db 5432
policy store/box "{podSelector: {matchLabels: {name: box}}, policyTypes: [Egress], egress: [{ports: [{port: 53, protocol: UDP}]}, {to: [{podSelector: {}}]}]}"
soon "a NetworkPolicy still judges the backend" "timed out" dial cache.depot 6379
check "and a backend that it allows answers" "^from " dial db 5432
soon "the Event names the Service as the list does" "cache.depot:6379/tcp \(by NetworkPolicy\)" tenant get events
tenant delete networkpolicy box > /dev/null

list "db:8080, self, set, alias:6379, late:80"
soon "a pod reaches itself by its Service" "^from " dial self 80
check "the target port opens nothing" refused dial db 5432 # before the lookup of set opens that backend
soon "a headless Service works" "^from " dial set 8080
check "and the name of its pod" "^from " dial far.set 8080
soon "an ExternalName leads to another Service" "^from " dial alias 6379
soon "and the tenant is told" "db has no port 8080, only 5432/tcp" tenant get events
for round in created recreated; do
	service store/late far 80
	soon "a Service that is $round later opens" "^from " call store/box "$(cluster_ip store/late)" 80
	tenant delete service late > /dev/null
done
k delete namespace store depot --wait=false > /dev/null
