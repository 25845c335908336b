#!/usr/bin/env bash
# The steps of `make demo`. It checks this machine, says what will happen, and only then installs and compiles.
#
# KVM=no emulates the kernels, even if this machine has KVM.
set -euo pipefail
cd "$(dirname "$0")/../.."
. scripts/host.sh
umask 022 # the job runs as nobody
host_is_unfit=3 # an exit status of the demo

check_build
[[ $(host_arch) == @(amd64|arm64) ]] || fail "the demo has no kernel for $(uname -m)" "use a machine with x86-64 or arm64"
why_virtual=$(why_no_private_host)
lists=(scripts/demo/packages.txt)
kernel=host
if has apt-get; then
	kernel=6.1
	lists+=(scripts/debian-packages.txt)
fi
[ -n "$why_virtual" ] || lists+=(scripts/child-packages.txt)

if [ -n "$why_virtual" ]; then
	echo "demo: The host and the child will both run in QEMU, because $why_virtual."
	duration="up to 2 more"
else
	echo "demo: The host will have private namespaces on this kernel. The child will run in QEMU."
	duration="20 seconds"
fi
if has_kvm; then
	echo "demo: QEMU will use KVM if that works. To do without it: make demo KVM=no"
else
	echo "demo: QEMU will emulate the CPU, without KVM."
fi
[ $kernel = host ] || echo "demo: Debian's Linux $kernel goes into bin/kernels. Your network stays as it is, and no service starts."
echo "demo: On two slow cores, the first run needs 3 minutes to install and compile. The demo itself takes $duration."

scripts/setup.sh "${lists[@]}"
for applet in httpd cpio; do
	grep -qx $applet <(busybox --list) || fail "$(command -v busybox) has no $applet" "put a full build of busybox first in PATH"
done
tests/real/twokernel/kernel.sh $kernel bin/kernels/$kernel
echo "demo: compiling"
make -s build-demo

# Unix sockets need a short path, so this is not below TMPDIR.
work=$(mktemp -d /tmp/mknet-demo.XXXXXX)
trap 'rm -rf "$work"' EXIT

if [ -z "$why_virtual" ]; then
	# If the download fails, the demo finds that this host has no vsock.
	if [ ! -c /dev/vhost-vsock ] && has apt-get; then scripts/vsock-device.sh || true; fi
	status=0
	bin/tools/demo -kernel bin/kernels/$kernel namespaces || status=$?
	[ $status = $host_is_unfit ] || exit $status
	echo "demo: So the host will run in QEMU too."
fi
ln -s "$PWD/bin/kernels/$kernel"/{vmlinuz,kernel} "$work"
FOR_TESTS=no tests/real/twokernel/image.sh bin "$work" $kernel
TMPDIR=$work bin/tools/demo -images "$work" kernels
