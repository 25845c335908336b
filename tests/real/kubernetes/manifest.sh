#!/bin/bash
# manifest.sh [API_SERVER...]: applies the manifest on API servers of several versions, without nodes.
set -eu
. "$(dirname "$0")/checks.sh"
generated() { "$repo/scripts/manifest.sh" | diff - "$repo/deploy/mknet.yaml" && echo equal; }
check "deploy/mknet.yaml is the output of make manifest" '^equal$' generated
check "the chart refuses a mistyped value" "rutes" helm template "$repo/deploy/chart" --set rutes=direct
check "require needs its ranges" "needs clusterCIDRs.*prefer" helm template "$repo/deploy/chart" --set encrypt=require
check "the value ipv6 reaches mknetd" '^      ipv6: true$' helm template "$repo/deploy/chart" --set ipv6=true
notes() { helm install net "$repo/deploy/chart" -n own --dry-run=client "$@" | sed -n '/^NOTES:/,$p' | tr '\n' ' '; }
check "Helm's notes lead to doctor and a first list" "kubectl mknet doctor.*mknet.internal/allow=" notes
check "from prefer to require" "port 51 .*helm upgrade net .* -n own .* --set encrypt=require .*clusterCIDRs" \
	notes --set encrypt=prefer,config.kubernetes.wireguardPort=51
check "and say what is turned off" "no DNS proxy.*does not refuse" notes --set names.enabled=false,admission.enabled=false
check "values of an older release get the admission policies" mknet-require-list helm template "$repo/deploy/chart" --set admission=null
check "kubectl mknet refuses a mistyped command" "no command docter" "$repo/deploy/kubectl-mknet" docter

applies() { k apply --warnings-as-errors -f "$repo/deploy/mknet.yaml" && k wait --for condition=Established crd --all && echo applied; }
accepted() { k apply --dry-run=server -f "$repo/spec/policy/testdata/$1.yaml" 2> "$state/log/$1" | wc -l; }
if [ $# = 0 ]; then
	for version in $older_servers; do
		dir=$("$repo/scripts/conda.sh" kubernetes-server=$version)
		set -- "$@" "$dir/kube-apiserver"
	done
	set -- "$@" kube-apiserver
fi
for server; do
	"$here/control.sh" "$server" > /dev/null
	version=$(k get --raw /version | jq -r .gitVersion)
	check "$version takes the manifest without a warning" '^applied$' applies
	soon "$version takes correct documents" '^5$' accepted example
	soon "$version refuses faulty documents" '^0$' accepted refused
	[ "$server" != "$1" ] || "$here/admission.sh" # the part slips has the newest server
done
check "doctor fails if it has no node to ask" "no Linux node" doctor
