#!/bin/bash
# control.sh [API_SERVER]: boots the hosts, and starts etcd and the API server on node1.
set -eu
. "$(dirname "$0")/env.sh"
"$here/down.sh"
rm -rf "$state"
mkdir -p "$state/log"
echo "$first" > "$state/first"

# Each part of Kubernetes is an administrator. mknet has only the rights of its manifest.
token=$(openssl rand -hex 16)
echo "$token,admin,admin,system:masters" > "$state/tokens"
openssl genrsa -out "$state/accounts.key" 2048 2> /dev/null
cat > "$KUBECONFIG" << END
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "$api", insecure-skip-tls-verify: true}}]
users: [{name: admin, user: {token: $token}}]
contexts: [{name: test, context: {cluster: test, user: admin}}]
current-context: test
END

# The host "admin" is the nodes' switch and gateway. It has no routes to pods.
for host in "${!address[@]}"; do setsid "$here/host.sh" "$host" > "$state/log/$host" 2>&1 < /dev/null & done
for host in "${!address[@]}"; do wait_for 300 "host $host" test -s "$state/$host.pid"; done
on admin ip link add br0 up type bridge
on admin ip address add "${address[admin]}/24" dev br0
on admin ip address add "${address6[admin]}/64" dev br0 nodad
for node in $nodes; do plug "$node"; done

run node1 etcd --data-dir /var/lib/etcd/data
run node1 "${1:-kube-apiserver}" --etcd-servers http://127.0.0.1:2379 --advertise-address "$(first_of "${address[node1]}" "${address6[node1]}")" --cert-dir /run \
	--service-cluster-ip-range $services --token-auth-file "$state/tokens" --authorization-mode RBAC \
	--allow-privileged --kubelet-preferred-address-types InternalIP,ExternalIP \
	--service-account-issuer https://kubernetes.default.svc.cluster.local \
	--service-account-signing-key-file "$state/accounts.key" --service-account-key-file "$state/accounts.key"
wait_for 300 "API server" k get --raw /readyz
