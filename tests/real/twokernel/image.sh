#!/usr/bin/env bash
# Makes the boot files for the guests: a kernel of kernel.sh, and an initramfs with its modules,
# this machine's tools and mknet's programs.
#
# usage: image.sh BIN OUT [KERNEL]    BIN has the programs; OUT gets vmlinuz and initramfs
set -euo pipefail
bin=$(realpath "$1")
"$(dirname "$0")/kernel.sh" "${3:-6.1}" "$2"
cd "$2"

rm -rf root
mkdir -p root/{dev,etc,mnt,proc,run,srv,sys,tmp,var/lib,usr/bin,usr/sbin,mknet}
ln -s usr/bin usr/sbin root/
ln -s /run root/var/run
echo 'root:x:0:0::/root:/bin/bash' >root/etc/passwd
echo 'root:x:0:' >root/etc/group
touch root/etc/resolv.conf

# Copy every tool with its path and its libraries.
tools=$(command -v bash busybox conntrack curl dnsmasq ethtool getent ip modprobe nft nsenter ping setpriv socat stty unshare)
tools+=" $(ls /usr/sbin/ip{,6}tables* /usr/lib/x86_64-linux-gnu/xtables/*.so)"
# shellcheck disable=SC2046,SC2086 # lists of paths without spaces
cp -L --parents $(ldd $tools 2>/dev/null | awk '/\(0x/ { print $(NF-1) }' | grep / | sort -u) $tools root/
ln -s bash root/usr/bin/sh
cp "$bin"/{mknetd,mk-cni,mk-shim,mk-agent,tools/cnitool} root/mknet/
# Each file takes memory of the guest, so it gets only the test that make kernels runs there.
if [ "${3:-6.1}" = 6.1 ]; then test=hostile.test; else test=cluster.test; fi
[ ! -e "$bin/tools/$test" ] || cp "$bin/tools/$test" root/mknet/
# Key and certificate of the TLS server.
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN=demo.test -keyout - >root/etc/site.pem 2>/dev/null

if [ -d kernel ]; then
	(cd kernel && find lib/modules -type f -regextype egrep \
		-regex '.*/(modules\.[^/]*|kernel/((arch|crypto|lib|net|drivers/(vhost|virtio)|fs/(fuse|overlayfs))/|drivers/net/(tun|veth|vxlan|wireguard)[./]).*)' \
		-exec cp --parents -t ../root {} +)
	depmod -b root "$(ls kernel/lib/modules)"
fi

cat >root/init <<'INIT'
#!/bin/bash
export PATH=/mknet:/usr/sbin:/usr/bin:/busybox CNI_PATH=/mknet
/usr/bin/busybox mkdir /busybox
/usr/bin/busybox --install -s /busybox
mount -t proc proc /proc
mount -t sysfs sysfs /sys
mount -t devtmpfs devtmpfs /dev
mount -t tmpfs -o mode=755 tmpfs /run
mount -t bpf bpf /sys/fs/bpf
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mkdir /run/netns /run/lock
[ ! -d /lib/modules ] || modprobe -a virtio_pci vmw_vsock_virtio_transport vsock_loopback tun
ip link set lo up
# The test uses the second serial line for a shell. The first is the kernel's console.
stty -F /dev/ttyS1 raw -echo
exec </dev/ttyS1 >/dev/ttyS1 2>/run/shell.log
printf 'Linux %s\0000\n' "$(uname -r)"
exec bash -o pipefail
INIT
chmod +x root/init
(cd root && find . | busybox cpio -o -H newc) >initramfs 2>/dev/null
rm -r root
