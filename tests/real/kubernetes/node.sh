#!/bin/bash
# node.sh NODE [MODE]: starts the programs of a node, after its host has booted.
# MODE is that of kube-proxy: nftables (default) or iptables.
set -eu
. "$(dirname "$0")/env.sh"
node=$1
[ "$node" != node2 ] || on "$node" sh -ec 'iptables -P FORWARD DROP; ip6tables -P FORWARD DROP' # as Docker leaves it
[ -z "${ENCRYPT:-}" ] || offer_wireguard "$node"

# Containers see the boot ID of their host, as host.sh made it. Unlike ctr, CRI sets no limit of 1,024 files.
hook='{"path": "/bin/mount", "args": ["mount", "--bind", "/run/sysctl/boot_id", "proc/sys/kernel/random/boot_id"]}'
ctr oci spec | jq ".hooks.createContainer = [$hook] | del(.process.rlimits)" | on "$node" tee /run/spec.json > /dev/null
run "$node" containerd -c "$here/containerd.toml"
wait_for 60 "containerd of $node" on "$node" ctr version
for image in busybox tools; do import_image "$node" "$bin/$image.tar"; done
on "$node" mkdir -p /etc/kubernetes/static
start_kubelet "$node" --node-ip "$(ordered "${address[$node]}" "${address6[$node]}")"
run "$node" kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode "${2:-nftables}" --cluster-cidr $pods \
	--conntrack-max-per-core 0 --conntrack-min 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
