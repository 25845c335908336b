#!/usr/bin/env bash
# Runs `run --child` with KVM, two CPUs and vhost_vsock. An emulated host with AMD-V stands in for the hardware.
# The emulator has bugs of its own, so the same QEMU command first runs the same job without mknet, as a control.
#
# usage: nested-kvm.sh KERNEL    KERNEL is a name in bin/kernels. LIMIT is the time for each boot, in seconds
# exit:  0 if both work, 1 if only the control works, 2 if there is no verdict
set -uo pipefail
cd "$(dirname "$0")/../../.." || exit 2
here=tests/real/twokernel
kernel=$PWD/bin/kernels/$1

# The job uses each CPU, and the host's files.
job='taskset 1 nproc && taskset 2 nproc && nproc > cpus'

prepare_host() {
	mount -t tmpfs -o mode=755 run /run &&
		mount -t tmpfs -o mode=755 lib /var/lib &&
		mount -t bpf bpf /sys/fs/bpf &&
		modprobe -a kvm_amd vhost_vsock &&
		install -D -t /run/bin bin/{mknetd,mk-shim,mk-agent} &&
		install -d -m 777 /var/lib/project && cd /var/lib/project || return
	PATH=/run/bin:/usr/sbin:/usr/bin
	ip link set lo up
	ip netns add internet
	ip link add up0 up type veth peer name inet0 netns internet
	ip addr add 203.0.113.10/24 dev up0
	ip -n internet addr add 203.0.113.7/24 dev inet0
	ip -n internet link set inet0 up
	ip route add default via 203.0.113.7
	rm -f /etc/resolv.conf /etc/mknetd/config.yaml
	echo nameserver 203.0.113.7 >/etc/resolv.conf
	echo the page >index.html
	ip netns exec internet busybox httpd &>/dev/null
}

run_child() {
	timeout -k 20 $((2 * limit)) mknetd run --child --kernel "$kernel" --user 65534 --boot-timeout "${limit}s" "$@"
}

# pack_control prints the child's initramfs, with busybox in place of mk-agent.
pack_control() (
	mkdir -p /run/control/new && cd /run/control || exit
	mknetd child initrd --kernel "$kernel/kernel" --module virtiofs --add "$(command -v busybox)=/busybox" |
		busybox cpio -id
	rm -f init mknet/mk-agent
	install /dev/stdin init <<-INIT
		#!/busybox sh
		for module in /mknet/modules/*; do /busybox insmod \$module; done
		/busybox mount -t virtiofs host /new && /busybox chroot /new /bin/sh -c 'cd /var/lib/project; $job'
		/busybox poweroff -f
	INIT
	find . | busybox cpio -o -H newc
)

# serve_files SOCKET
serve_files() {
	[ ! -x /usr/libexec/virtiofsd ] || exec /usr/libexec/virtiofsd --socket-path "$1" --shared-dir / --sandbox none
	exec /usr/lib/qemu/virtiofsd --socket-path="$1" -o source=/,sandbox=chroot --rlimit-nofile=0
}

control() {
	local qemu
	qemu=$(run_child --print-command -- true | sed -e 's/.* -- //; s/ {cmdline}//; s/{cid}/7/' \
		-e "s|{virtiofs}|/run/files|; s|{virtiofs-writable}|/run/writable|" \
		-e "s|{kernel}|$kernel/vmlinuz|; s|{initrd}|/run/control.cpio|")
	grep -e '-accel kvm .*-smp 2 .*vhost-vsock-pci' <<<"$qemu" || return
	pack_control >/run/control.cpio 2>/dev/null || return
	serve_files /run/files &>/run/files.log &
	serve_files /run/writable &>/run/writable.log &
	timeout "$limit" sh -c 'until [ -S /run/files ] && [ -S /run/writable ]; do sleep 1; done' &&
		eval "timeout -k 20 $limit $qemu" && [ "$(cat cpus)" = 2 ] && rm cpus
}

with_mknet() {
	mknetd serve &>/run/serve.log &
	mknetd names &>/run/names.log &
	timeout "$limit" sh -c 'until grep -q resolving /run/names.log && mknetd endpoints; do sleep 5; done' &>/dev/null
	seq 1000 | run_child --allow 203.0.113.7:80 -- sh -c "$job && wc -l && busybox wget -qO- 203.0.113.7" >out &&
		[ "$(cat cpus out | xargs)" = "2 1 1 1000 the page" ]
}

in_guest() {
	prepare_host || return
	control || return
	echo "the control works ($SECONDS s)"
	with_mknet || { tail out /run/{serve,names}.log; return 1; }
	echo "run --child works ($SECONDS s)"
}

if [ "${2:-}" = --in-guest ]; then
	limit=$3
	in_guest
	exit
fi

limit=${LIMIT:-900}
log=bin/nested-kvm.log
QEMU_FLAGS="-smp 2 -cpu qemu64,svm=on,npt=on ${QEMU_FLAGS:-}" timeout $((4 * limit)) \
	$here/on-kernel.sh "$1" $here/nested-kvm.sh "$1" --in-guest "$limit" | tee $log
if ! grep -q 'the control works' $log; then
	echo "nested-kvm.sh: no verdict, because the control has failed" >&2
	exit 2
fi
grep -q 'run --child works' $log
