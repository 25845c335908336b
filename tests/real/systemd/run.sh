#!/usr/bin/env bash
# Boots a guest of image.sh in QEMU, and runs the steps of guest.sh in it. The guest's only
# network is a TAP in a private namespace, and its disk forgets all changes.
#
# usage: run.sh IMAGE PACKAGE [STEP...]
set -euo pipefail
[ $$ = 1 ] || exec unshare --net --pid --fork --kill-child --mount-proc "$0" "$@"
trap 'exit 130' INT TERM
here=$(dirname "$0") image=$1 package=$2
shift 2
. "$here/../../../scripts/host.sh"
[ $# -gt 0 ] || set -- install kernel wrong_kubeconfig containers networkd provision guests names restart crash failing_starts nftables journal ufw stranger \
	reboot after_reboot docker firewalld stranger wrong_configuration upgrade remove purge

ip -batch - <<'IP'
link set lo up
tuntap add tap0 mode tap
address add 198.51.100.1/24 dev tap0
link set tap0 up
address add 10.66.9.9/32 dev tap0
address add 172.30.9.9/32 dev tap0
address add 203.0.113.7/32 dev tap0
IP
mkdir -p "$image/www"
echo outside >"$image/www/index.html"
busybox httpd -h "$image/www"
dnsmasq --conf-file=/dev/null --pid-file= --no-resolv --no-hosts --local=/test/ --address=/test/203.0.113.7
# Software emulation on a busy machine is slow, so the boot gets time and skips needless work.
options='root=/dev/vda rw console=ttyS0 quiet no_timer_check mitigations=off lsm=landlock systemd.default_timeout_start_sec=900'
options+=' systemd.condition_needs_update=no systemd.getty_auto=no systemd.mask=e2scrub_reap.service'
cpu=(-accel tcg -icount shift=0) # the guest's clock counts instructions, so a busy machine breaks no time limit there
if has_kvm; then cpu=(-accel kvm -accel tcg); fi
# emulatedCPUs in internal/child/preset has the reason for maxcpus.
qemu-system-x86_64 "${cpu[@]}" -smp 1,maxcpus=2 -m 2G -nodefaults -display none -serial "file:$image/console" \
	-kernel "$image/vmlinuz" -initrd "$image/initrd" -append "$options" \
	-drive "file=$image/disk,format=raw,if=virtio,snapshot=on" -device virtio-rng-pci \
	-nic tap,ifname=tap0,script=no,downscript=no,model=virtio-net-pci &
qemu=$!
keep_awake $qemu 7200 &

guest() {
	timeout 30m ssh -F none -i "$image/key" -o UserKnownHostsFile="$image/hosts" -o StrictHostKeyChecking=accept-new \
		-o BatchMode=yes -o ConnectTimeout=300 -o ServerAliveInterval=60 root@198.51.100.10 "$@"
}
wait_for_boot() {
	local limit=$((SECONDS + 1200))
	until guest 'test ! -e /run/old-boot' 2>/dev/null; do
		kill -0 $qemu && [ $SECONDS -lt $limit ] || { tail "$image/console"; return 1; }
		sleep 3
	done
	guest 'systemctl is-system-running --wait >/dev/null; touch /run/old-boot'
}
# stranger_is_refused asks for a port that the firewall closes, also from addresses that lie in mknet's pools.
stranger_is_refused() {
	local address
	guest bash guest.sh closed_port || return
	for address in 198.51.100.1 10.66.9.9 172.30.9.9; do
		guest -b $address true || return # the way to the host works
		! curl -sS -m 5 --noproxy '*' --interface $address http://198.51.100.10:7777 || return
	done
}
step() {
	if [ "$1" = stranger ]; then
		stranger_is_refused
	elif [ "$1" = reboot ]; then
		guest systemctl reboot || true # the connection may end first
		wait_for_boot
	else
		guest bash guest.sh "$1"
	fi
}

wait_for_boot </dev/null
guest 'cat >mknet.deb' <"$package"
guest 'cat >guest.sh' <"$here/guest.sh"
status=0
for name; do
	start=$SECONDS log=$image/$name.log
	if step "$name" </dev/null >"$log" 2>&1; then
		echo "ok    $name ($((SECONDS - start)) s)"
	else
		echo "FAIL  $name: see $log"
		tail -n 20 "$log"
		guest journalctl -u mknetd -n 50 </dev/null >>"$log" || true
		status=1
	fi
done
exit $status
