#!/bin/bash
# up.sh [MODE [bare]]: starts a cluster of two nodes, and installs mknet as its users do, unless
# you say "bare". MODE is that of kube-proxy: nftables (default) or iptables. With FIRST=6
# the cluster has IPv6 first. ENCRYPT is a value for kubernetes.encrypt.
set -eu
export FIRST=${FIRST:-4}
. "$(dirname "$0")/env.sh"
"$here/control.sh"
run node1 kube-controller-manager --kubeconfig "$KUBECONFIG" --leader-elect=false \
	--service-account-private-key-file "$state/accounts.key" --root-ca-file /run/apiserver.crt \
	--allocate-node-cidrs --cluster-cidr $pods --service-cluster-ip-range $services
run node1 kube-scheduler --kubeconfig "$KUBECONFIG" --leader-elect=false
for node in $nodes; do "$here/node.sh" "$node" "${1:-nftables}" & done
sed "s/10.96.0.10/$dns/" "$here/coredns.yaml" | k apply -f - > "$state/log/apply"
wait
for node in $nodes; do wait_for 300 "Node $node" k get node "$node"; done
[ "${2:-}" != bare ] || exit 0
sed -e 's/^      routes: .*/&\n      ipv6: true/' -e "${ENCRYPT:+s|      routes: |      encrypt: $ENCRYPT\n      clusterCIDRs: [${pods/,/, }]\n&|}" "$repo/deploy/mknet.yaml" > "$state/mknet.yaml"
# Both clusters write bin/mknet.tar.
flock "$bin/install.lock" "$here/page.sh" "Install mknet" "s|deploy/mknet.yaml|$state/mknet.yaml|" &> "$state/log/install" || { cat "$state/log/install"; exit 1; }
wait_for 180 "DNS" on admin kubectl -n kube-system rollout status deployment/coredns --timeout 1s
for node in ${ENCRYPT:+$nodes}; do wait_for 120 "encryption on $node" on "$node" sh -c 'bridge fdb show dev mknet-vxlan | grep "via mknet-wg"'; done
