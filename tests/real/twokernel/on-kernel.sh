#!/usr/bin/env bash
# Runs a command as root on another kernel, in QEMU. The guest has this machine's files and the working directory,
# but its changes stay in its memory. It has no network, unless QEMU_FLAGS adds devices.
#
# usage: on-kernel.sh KERNEL COMMAND...    KERNEL is a name in bin/kernels, see scripts/child-tools.sh
# exit:  that of the command
set -euo pipefail
. "$(dirname "$0")/../../../scripts/host.sh"
images=$(cd "$(dirname "$0")/../../../bin/kernels/$1" && pwd)
shift
read -rd "" -a more <<<"${QEMU_FLAGS:-}" || true
work=$(mktemp -d)
server=
trap '[ -z "$server" ] || kill "$server" 2>/dev/null || true; rm -rf "$work"' EXIT

release=$(ls "$images/kernel/lib/modules")
[ -e "$images/kernel/lib/modules/$release/modules.dep" ] || depmod -b "$images/kernel" "$release"
mkdir -p "$work"/root/{modules,host,memory,new}
busybox=$(command -v busybox)
# shellcheck disable=SC2046 # paths without spaces
cp -L --parents "$busybox" $(ldd "$busybox" 2>/dev/null | grep -o '/[^ ]*') "$work/root"
number=10
while read -r _ module _; do
	number=$((number + 1))
	xz -dcf "$module" >"$work/root/modules/$number"
done < <(modprobe -d "$images/kernel" -S "$release" --show-depends -a virtio_pci virtiofs overlay | grep ^insmod | awk '!seen[$2]++')

cat >"$work/root/init" <<INIT
#!$busybox sh
set -e
for module in /modules/*; do $busybox insmod \$module; done
$busybox mount -t virtiofs -o ro host /host
$busybox mount -t tmpfs -o mode=755 memory /memory
$busybox mkdir /memory/upper /memory/work
$busybox mount -t overlay -o lowerdir=/host,upperdir=/memory/upper,workdir=/memory/work root /new
$busybox cp /command /new/command
exec $busybox switch_root /new /bin/bash /command
INIT
cat >"$work/root/command" <<COMMAND
export PATH=${PATH@Q} HOME=/root MKNET_REQUIRE=all
mount -t proc proc /proc; mount -t sysfs sysfs /sys; mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t devtmpfs dev /dev; mkdir /dev/pts /dev/shm; mount -t devpts -o ptmxmode=666 pts /dev/pts; mount -t tmpfs shm /dev/shm
ln -s /proc/self/fd /dev/fd; ln -s fd/0 /dev/stdin; ln -s fd/1 /dev/stdout; ln -s fd/2 /dev/stderr
mkdir -p /lib/modules; ln -sfn ${images@Q}/kernel/lib/modules/$release /lib/modules/$release; modprobe tun
stty -onlcr; uname -r; cd ${PWD@Q} && ${*@Q} </dev/null 2>&1 | cat
echo "guest status \${PIPESTATUS[0]}"
$busybox reboot -f
COMMAND
chmod +x "$work/root/init"
(cd "$work/root" && find . | busybox cpio -o -H newc) >"$work/initramfs" 2>/dev/null

# shellcheck disable=SC2016 # for the inner shell
unshare --mount bash -ec 'mkdir "$0/shared"; mount --rbind / "$0/shared"; mount -o remount,bind,ro "$0/shared"
	[ ! -x /usr/libexec/virtiofsd ] || exec /usr/libexec/virtiofsd --socket-path "$0/socket" --shared-dir "$0/shared" --sandbox chroot --cache always --no-announce-submounts
	exec /usr/lib/qemu/virtiofsd --socket-path="$0/socket" -o source="$0/shared",sandbox=chroot,cache=always --rlimit-nofile=0' \
	"$work" 2>"$work/server.log" &
server=$!
until [ -S "$work/socket" ]; do
	kill -0 "$server" || { cat "$work/server.log" >&2; exit 1; }
	sleep 0.05
done
cpu=(-accel tcg -cpu "$(cat "$(dirname "$0")/cpu.txt")")
if has_kvm; then cpu=(-accel kvm -accel tcg -cpu max); fi
# emulatedCPUs in internal/child/preset has the reason for maxcpus.
qemu-system-x86_64 "${cpu[@]}" -smp 1,maxcpus=2 -m 3G -nodefaults -display none -serial stdio -no-reboot \
	-M memory-backend=memory -object memory-backend-memfd,id=memory,size=3G,share=on \
	-chardev socket,id=files,path="$work/socket" -device vhost-user-fs-pci,chardev=files,tag=host \
	"${more[@]}" -kernel "$images/vmlinuz" -initrd "$work/initramfs" \
	-append 'console=ttyS0 quiet panic=-1 mitigations=off no_timer_check audit=0 nowatchdog' </dev/null | tee "$work/console"
status=$(sed -n 's/^guest status \([0-9]*\).*/\1/p' "$work/console")
exit "${status:-1}"
