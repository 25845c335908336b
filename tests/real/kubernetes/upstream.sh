#!/bin/bash
# upstream.sh [FOCUS]: runs Kubernetes' own tests of the network in the cluster that is up, and
# prints one line for each. FOCUS is a regular expression; default: conformance, NetworkPolicy, Services,
# conntrack and dual stack.
set -eu
. "$(dirname "$0")/env.sh"
for node in $nodes; do
	for image in agnhost regression; do import_image "$node" "$bin/$image.tar"; done
	while read -r name; do
		case $name in */pause:* | */busybox:*) image=busybox ;; */regression-*) image=regression ;; *) image=agnhost ;; esac
		on "$node" ctr -n k8s.io images tag --force "mknet.test/$image:1" "$name" < /dev/null > /dev/null
	done < "$bin/images"
done
# The images are on the nodes, under the name of a registry that does not exist.
printf '%s: mknet.test\n' promoterE2eRegistry gcRegistry gcEtcdRegistry buildImageRegistry > "$state/registries"
# Most tests wait, so several run at once. Many kernels have no SCTP.
on admin env HOME=/root KUBE_TEST_REPO_LIST="$state/registries" ginkgo run -v --no-color --procs 6 --timeout 2h --keep-going \
	--focus "${1:-sig-network.*\[Conformance\]|Netpol|Networking Granular Checks: Services|Conntrack|IPv6DualStack}" --skip 'SCTPConnectivity|Networking-IPv6' \
	"$bin/e2e.test" -- -kubeconfig "$KUBECONFIG" -provider skeleton -num-nodes 2 -ip-family "ipv$first" 2>&1 | tee "$state/log/upstream" |
	awk '/^• \[/ { result = /^• \[[0-9]/ ? "passed" : "FAILED"; getline; sub(/ \[sig-network[^\]]*\]$/, ""); print result "  " $0; fflush() }
		/^Ran [0-9]+ of/ { ended = 1 }
		END { if (!ended) print "FAILED  the tests did not end" }'
