#!/usr/bin/env bash
# Makes the initramfs of a guest that knows nothing of mknet: it asks DHCP and serves HTTP.
#
# usage: guest-image.sh DIR    DIR has the kernel from image.sh, and gets guest.cpio
set -euo pipefail
cd "$1"
rm -rf guest
mkdir -p guest/{bin,dev,etc,proc,srv}
cp "$(command -v busybox)" guest/bin/
for library in $(ldd "$(command -v busybox)" 2>/dev/null | grep -o '/[^ ]*'); do install -D "$library" "guest$library"; done
(cd kernel && find lib/modules \( -name 'virtio*.ko' -o -name '*failover.ko' -o -name 'modules.*' \) -exec cp --parents -t ../guest {} +)
depmod -b guest "$(ls guest/lib/modules)"
echo 'hello from the guest' >guest/srv/index.html

cat >guest/bin/lease <<'LEASE'
#!/bin/sh
[ "$1" = bound ] || exit 0
ip link set eth0 mtu "$mtu"
ip address add "$ip/$mask" dev eth0
ip route add default via "$router"
printf 'nameserver %s\n' $dns >/etc/resolv.conf
LEASE

cat >guest/init <<'INIT'
#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t devtmpfs devtmpfs /dev
modprobe -a virtio_pci virtio_net
ip link set eth0 up
httpd -h /srv
udhcpc -fq -s /bin/lease
# Tests use a second serial line for a shell.
stty -F /dev/ttyS1 raw -echo || exec sleep 365d
exec </dev/ttyS1 >/dev/ttyS1
printf 'ready\0%d\n' 0
dd bs=512 | sh # on a terminal, sh would print prompts
INIT
chmod +x guest/init guest/bin/lease
(cd guest && find . | busybox cpio -o -H newc) >guest.cpio 2>/dev/null
rm -r guest
