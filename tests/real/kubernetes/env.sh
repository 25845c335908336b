# The plan of the test cluster. The other scripts read this file.
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
repo=$(cd "$here/../../.." && pwd)
bin=$repo/bin/kubernetes     # the built programs
state=$bin/state${CLUSTER:-} # all that a run writes; CLUSTER=2 is a second cluster beside the first
export PATH=$bin:$repo/bin/containerd2:$PATH KUBECONFIG=$state/kubeconfig
export CONTAINERD_SUPPRESS_DEPRECATION_WARNINGS=true # each ctr would warn of cgroup v1
# With cgroup v2, a host's own processes are in this child of its cgroup. It is empty with v1.
cgroup_leaf=
[ ! -e /sys/fs/cgroup/cgroup.controllers ] || cgroup_leaf=/init

declare -A address=([admin]=192.168.77.10 [node1]=192.168.77.11 [node2]=192.168.77.12)
declare -A address6=([admin]=fd00:77::10 [node1]=fd00:77::11 [node2]=fd00:77::12)
nodes="node1 node2"
# The cluster is dual stack. Its first family, 4 or 6, is that of podIP, of DNS and of most Services.
first=${FIRST:-$(cat "$state/first" 2> /dev/null || echo 4)}
ordered() { if [ "$first" = 6 ]; then echo "$2,$1"; else echo "$1,$2"; fi; } # IPV4 IPV6
first_of() { ordered "$@" | cut -d , -f 1; }
pods=$(ordered 10.244.0.0/16 fd00:244::/56) # each node gets a /24 and a /64 of them
services=$(ordered 10.96.0.0/16 fd00:96::/112)
dns=$(first_of 10.96.0.10 fd00:96::10)
api=https://${address[node1]}:6443
release=$repo/bin/release
older_servers="1.30 1.33" # for the part manifest
gate_parts="manifest tenants rollout nodes allow services dns slips reuse denials encrypt upgrade" # of `make clusters`
all_parts="manifest smoke tenants rollout nodes allow services dns slips reuse denials encrypt load upgrade life upstream upstream6"

on() { # HOST COMMAND...: runs a command on a host of the cluster
	(
		# nsenter changes the cgroup namespace, but not the cgroup.
		while read -r cgroup; do echo "$BASHPID" > "$cgroup$cgroup_leaf/cgroup.procs"; done < "$state/$1.cgroups"
		# -a would leave out namespaces, if this runs in a process namespace of its own.
		exec nsenter -t "$(cat "$state/$1.pid")" -m -u -i -n -p -C "${@:2}"
	)
}
run() { # HOST PROGRAM [ARGUMENT...]: starts a daemon on a host
	on "$1" setsid -f "${@:2}" >> "$state/log/$1.${2##*/}" 2>&1 < /dev/null
}
k() { on admin kubectl "$@"; }
import_image() { # NODE FILE
	on "$1" ctr -n k8s.io images import --local "$2" &>> "$state/log/$1.images"
}
plug() { # NODE: connects it to the bridge of the host "admin"
	on admin ip link delete "$1" 2> /dev/null || true # the cable of the boot before
	nsenter -t "$(cat "$state/admin.pid")" -n ip link add "$1" up master br0 type veth peer name eth0 netns "/proc/$(cat "$state/$1.pid")/ns/net"
	on "$1" ip address add "${address[$1]}/24" dev eth0
	on "$1" ip address add "${address6[$1]}/64" dev eth0 nodad
	on "$1" ip link set eth0 up
	on "$1" ip route add default via "${address6[admin]}"
	on "$1" ip route add default via "${address[admin]}"
}
offer_wireguard() { # NODE: if the kernel has no WireGuard, wireguard-go makes the device that mknetd would make
	! unshare --net ip link add probe type wireguard 2> /dev/null || return 0
	run "$1" wireguard-go -f mknet-wg
	wait_for 60 "wireguard-go on $1" on "$1" test -S /run/wireguard/mknet-wg.sock > /dev/null
}
start_kubelet() { # NODE [OPTION...]
	run "$1" kubelet --config "$here/kubelet.yaml" --kubeconfig "$KUBECONFIG" --cluster-dns "$dns" "${@:2}"
}
wait_for() { # SECONDS WHAT COMMAND...
	local end=$((SECONDS + $1)) what=$2
	shift 2
	until "$@" > /dev/null 2>&1; do
		((SECONDS < end)) || { echo "no $what; see $state/log" >&2; exit 1; }
		sleep 0.2
	done
	echo "$what after $SECONDS s"
}
