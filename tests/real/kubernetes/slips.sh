#!/bin/bash
# slips.sh: tests in the cluster that is up that no slip leaves a pod open in silence.
set -eu
. "$(dirname "$0")/checks.sh"
namespace slips
k -n slips create rolebinding edit --clusterrole edit --user tenant > /dev/null
tenant() { k -n slips --as tenant "$@"; }
page() { "$here/page.sh" "$1" 's|^kubectl|& -n slips|; s|NAMESPACE|slips|'; }
told() { tenant get events --field-selector "reason=$1,involvedObject.name=$2" -o 'jsonpath={.items[*].message}' && echo; } # REASON POD
resolvers() { k -n kube-system "$@" daemonset/mknet-names > /dev/null; }

pod slips/one node2
pod_json slips/two node2 '.metadata.annotations."mknet.io/egress" = ""' | unchecked create -f - > /dev/null
for name in one two; do tenant expose pod $name --port 8080 > /dev/null; done
# The Services come first, because a list that names a missing one gets an Event.
pod slips/box node1 '.metadata.annotations."mknet.internal/allow" = "one.slips.svc.cluster.local:8080/private"'
two=$(ip_of slips/two) box=$(ip_of slips/box)
page "Try a list first" &> /dev/null
resolvers rollout restart
"$here/admission.sh"
check "the policies have no type errors" '^0$' jq '[.items[].status.typeChecking.expressionWarnings[]?] | length' \
	<(k get validatingadmissionpolicies -o json)
resolvers rollout status
check "a rollout of the resolver gives no Event" '^$' told NotEnforced box

soon "under audit a listed Service answers" "^from $box$" call slips/box one
soon "and an unlisted one too" "^from $box$" call slips/box two
soon "the Event names only the unlisted one" '^would be denied: two[^ ]*(, two[^ ]*)*$' told EgressAudited box
policy slips/box "{podSelector: {matchLabels: {name: box}}, policyTypes: [Egress]}"
soon "a NetworkPolicy holds under audit" timeout call slips/box "$two"
tenant delete networkpolicy box > /dev/null
check "a mistyped value is refused" "denied.*must be" tenant annotate pod box --overwrite mknet.internal/audit=ture
unchecked -n slips annotate pod box --overwrite mknet.internal/audit=ture > /dev/null
soon "without admission it closes the pod" refused call slips/box "$two"
tenant annotate pod box mknet.internal/audit- > /dev/null
soon "without audit the listed Service answers" "^from $box$" call slips/box one
check "and no other pod" refused call slips/box "$two"

resolvers patch -p '{"spec": {"template": {"spec": {"nodeSelector": {"no": "node"}}}}}'
soon "a similar key gives an Event" "OPEN.*mknet.io/egress" told NotEnforced two
page "Require an allow list" > /dev/null
soon "an older pod hears of the demand" "OPEN.*require-list" told NotEnforced one
check "the author of a Deployment too" "Warning.*refuses pods" tenant create deployment web --image mknet.test/tools:1
soon "its pods are refused" "without a list" tenant get events --field-selector reason=FailedCreate
unchecked -n slips annotate deployment web mknet.internal/allow= &> /dev/null
recheck() { tenant get deployments -o yaml | tenant replace --dry-run=server -f -; }
soon "a dry run finds an existing slip" "denied.*confines no pod" recheck
tenant annotate deployment web mknet.internal/allow- &> /dev/null
tenant patch deployment web -p '{"spec": {"template": {"metadata": {"annotations": {"mknet.internal/allow": ""}}}}}' > /dev/null
soon "with a list they run" Running tenant get pods -l app=web
unchecked annotate namespace slips mknet.internal/allow=example.org &> /dev/null
soon "a list on the Namespace gives an Event" "OPEN.*on a Namespace" told NotEnforced one

soon "a pod with names hears that the DNS proxy is gone" "DNS proxy does not run" told NotEnforced box
resolvers patch -p '{"spec": {"template": {"spec": {"nodeSelector": {"no": null}}}}}'
resolvers rollout status
soon "and works when it is back" "^from $box$" call slips/box one
k delete namespace slips --wait=false > /dev/null
