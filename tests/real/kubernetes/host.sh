#!/bin/bash
# host.sh NAME: becomes a private host, with namespaces, cgroups and a disk of its own, which go
# when it ends. It writes the process ID of its init once it has booted. If init gets a USR1, the
# host loses all but its disk and boots again.
set -eu
. "$(dirname "$0")/env.sh"
name=$1

enter_cgroups_v1() {
	mapfile -t own < /proc/self/cgroup # all at once: the loop changes it
	for line in "${own[@]}"; do
		IFS=: read -r _ controllers path <<< "$line"
		[ -n "$controllers" ] || continue
		parent=/sys/fs/cgroup/${controllers#name=}${path%/}
		cgroup=$(mktemp -d "$parent/mknet-$name-XXXXXX")
		echo "$cgroup" >> "$state/$name.cgroups"
		if [ "$controllers" = cpuset ]; then
			cat "$parent/cpuset.cpus" > "$cgroup/cpuset.cpus"
			cat "$parent/cpuset.mems" > "$cgroup/cpuset.mems"
			echo 1 > "$cgroup/cgroup.clone_children"
		fi
		[ "$controllers" != cpu ] || echo 4096 > "$cgroup/cpu.shares" # else a whole host gets the time of one process
		echo $$ > "$cgroup/cgroup.procs"
	done
}
hand_down_controllers() { # CGROUP: those that kubelet asks for
	grep -owE 'cpu|cpuset|io|memory|hugetlb|pids' "$1/cgroup.controllers" | sed 's/^/+/' | xargs > "$1/cgroup.subtree_control"
}
# Only the root can have both processes and children with controllers, so hosts go right below it.
enter_cgroup_v2() {
	hand_down_controllers /sys/fs/cgroup
	cgroup=$(mktemp -d "/sys/fs/cgroup/mknet-$name-XXXXXX")
	echo "$cgroup" >> "$state/$name.cgroups"
	echo 400 > "$cgroup/cpu.weight"
	echo $$ > "$cgroup/cgroup.procs"
}

case ${2:-} in
"")
	if [ "$cgroup_leaf" ]; then enter_cgroup_v2; else enter_cgroups_v1; fi
	exec unshare --cgroup --mount --propagation private "$0" "$name" machine
	;;
machine)
	if [ "$cgroup_leaf" ]; then
		read -r cgroup < "$state/$name.cgroups"
		mkdir "$cgroup$cgroup_leaf"
		echo $$ > "$cgroup$cgroup_leaf/cgroup.procs"
		hand_down_controllers "$cgroup"
	fi
	mkdir -p "$state/$name"
	mount -t tmpfs -o mode=755 tmpfs "$state/$name" # the disk
	while unshare --fork --pid --mount --net --uts --ipc --propagation private "$0" "$name" boot; [ $? = 3 ]; do :; done
	exit
	;;
esac
read -r pid _ < /proc/self/stat # /proc still shows the machine's process IDs

hostname "$name"
mount -t proc proc /proc
mount -t sysfs sysfs /sys # shows the network devices of the namespace that mounts it
mount -t bpf bpf /sys/fs/bpf
if [ "$cgroup_leaf" ]; then
	mount -t cgroup2 cgroup2 /sys/fs/cgroup
else
	mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
	while IFS=: read -r _ controllers _; do
		[ -n "$controllers" ] || continue
		mkdir "/sys/fs/cgroup/${controllers#name=}"
		mount -t cgroup -o "$controllers" cgroup "/sys/fs/cgroup/${controllers#name=}"
	done < /proc/self/cgroup
fi

mount -t tmpfs -o mode=755 tmpfs /run
mkdir /run/state /run/repo
mount --rbind "$state" /run/state # the lines below may cover these directories
mount --rbind "$repo" /run/repo
install "$bin/busy" /run/ # users may have no access to the repository
disk=/run/state/$name
# Writes to /etc, /var and /opt go to the disk, and do not reach the machine.
for dir in etc var opt; do
	mkdir -p "$disk/$dir".{new,work}
	mount -t overlay -o "lowerdir=/$dir,upperdir=$disk/$dir.new,workdir=$disk/$dir.work" overlay /$dir
done
mount --rbind /run/repo "$repo"
# These are empty at first: containerd cannot use an overlay, and the machine may have a CNI network.
for dir in /var/lib/{containerd,kubelet,etcd,cni,mknet} /var/log/pods /etc/{cni,kubernetes,mknetd} /opt/cni; do
	mkdir -p "$dir" "$disk$dir"
	mount --bind "$disk$dir" "$dir"
done
mount --make-rshared / # as systemd does: pods may ask to see each other's mounts
mkdir -p /run/netns /run/lock /etc/cni/net.d /opt/cni/bin

# kubelet sets most of these for the whole machine, unless they are so already.
mkdir /run/sysctl
while read -r file value; do
	echo "$value" > "/run/sysctl/${file##*/}"
	mount --bind "/run/sysctl/${file##*/}" "/proc/sys/$file"
done <<- END
	vm/overcommit_memory 1
	kernel/panic 10
	kernel/panic_on_oops 1
	kernel/keys/root_maxkeys 1000000
	kernel/keys/root_maxbytes 25000000
	kernel/random/boot_id $(cat /proc/sys/kernel/random/uuid)
END

rm -f /etc/resolv.conf
echo "nameserver ${address[admin]}" > /etc/resolv.conf # it has none, so that nothing asks outside
ip link set lo up
sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 # as kubeadm asks
echo "$pid" > "/run/state/$name.pid"
trap 'exit 0' TERM
trap 'exit 3' USR1
while :; do # bash reaps the processes whose parent has ended
	sleep 3600 &
	wait $!
done
