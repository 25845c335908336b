#!/bin/bash
# denials.sh: tests in the cluster that is up that a tenant sees its pods' denials.
set -eu
. "$(dirname "$0")/checks.sh"
namespace denials
namespace loud
k -n denials create rolebinding edit --clusterrole edit --user tenant > /dev/null
page() { "$here/page.sh" "$1" 's|^kubectl|& -n denials --as tenant|; s|IMAGE|mknet.test/tools:1|'; }
denied() { page "See what was denied"; }
page "Give a pod a list" > /dev/null
page "Change the list" > /dev/null
ip_of denials/box > /dev/null
node=$(k -n denials get pod box -o 'jsonpath={.spec.nodeName}')
empty='.metadata.annotations."mknet.internal/allow" = ""'
pod loud/flood "$node" "$empty"
ip_of loud/flood > /dev/null
inside loud/flood sh -c 'seq 2000 | sed "s/.*/n&.example/" | dig +tries=1 +time=1 -f -' &> /dev/null &

call denials/box example.com 80 &> /dev/null || true # allowed, after the denials of its search domains
check "an unlisted name does not resolve" "no such host" call denials/box paste.example
soon "the tenant reads that, and nothing else, beside a flood" "pod/box +denied: paste.example$" denied
check "an unlisted address is refused" refused call denials/box "${address6[admin]}" 22
inside denials/box dig 'a\010\027b.example' > /dev/null
soon "the Event grows, and has names as text" 'paste.example, \[fd00:77::10\]:22/tcp, a\\010\\027b.example$' denied
check "kubectl describe shows it" "EgressDenied.*paste.example" k -n denials --as tenant describe pod box
wait $! || true
soon "the flood has one short Event" '^[0-9]{4} denied: n1.example, [^;]{1,200};$' \
	k -n loud get events --field-selector reason=EgressDenied -o 'jsonpath={range .items[*]}{.count} {.message};{end}'

restart_daemons
inside denials/box dig restart.example > /dev/null
soon "a restart goes on with the Event" "paste.example.*restart.example" denied
k -n denials delete events --field-selector reason=EgressDenied > /dev/null
inside denials/box dig expired.example > /dev/null
soon "an expired Event comes back" expired.example denied
pod denials/job node2 "$empty"' | .spec.restartPolicy = "Never" | .spec.containers[0].command = ["busy", "call", "job.example:443"]'
soon "a job that ends at once has its Event" "pod/job +denied: job.example$" denied
k delete namespace denials loud --wait=false > /dev/null
