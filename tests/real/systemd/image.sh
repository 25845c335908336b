#!/usr/bin/env bash
# Makes the disk of a Debian guest with systemd, networkd, ufw, firewalld, Docker and the packages that the
# README names. It has nothing of mknet, so later runs use it again.
#
# usage: image.sh SUITE OUT    OUT gets disk, vmlinuz, initrd, and key for ssh
set -euo pipefail
out=$(realpath -m "$2")
root=$out/root
[ ! -e "$out/disk" ] || exit 0
rm -rf --one-file-system "$out"
mkdir -p "$out"
echo "systemd: making a guest with Debian $1; see $out/log"
exec >"$out/log"

inside() { unshare --mount --pid --fork --mount-proc="$root/proc" chroot "$root" env DEBIAN_FRONTEND=noninteractive "$@" 2>&1; }
mirror=$(grep -rhoE 'https?://[^ ]+/debian/?( |$)' /etc/apt/sources.list /etc/apt/sources.list.d 2>/dev/null | grep -v snapshot | head -n 1 || true)
# shellcheck disable=SC2086 # without a mirror debootstrap uses its default
unshare --mount debootstrap --variant=minbase "$1" "$root" $mirror
cp /etc/hosts "$root/etc/"
apt-config dump Acquire::http >"$root/etc/apt/apt.conf.d/proxy"
printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d"
inside apt-get -o DPkg::Options::=--force-unsafe-io install -y --no-install-recommends \
	linux-image-cloud-amd64 zstd systemd-sysv udev dbus openssh-server ufw nftables firewalld docker.io docker-cli \
	iptables containerd containernetworking-plugins iproute2 iputils-ping procps curl busybox-static
inside apt-get clean
inside systemctl enable systemd-networkd
inside systemctl disable firewalld docker docker.socket # steps start them
inside systemctl mask apt-daily.timer apt-daily-upgrade.timer # they would lock dpkg
# The guest has no mirror, and apt is slow with its lists.
rm -r "$root/usr/sbin/policy-rc.d" "$root"/var/lib/apt/lists/*

printf '[Match]\nName=en*\n[Network]\nAddress=198.51.100.10/24\nGateway=198.51.100.1\n' >"$root/etc/systemd/network/10-nic.network"
echo guest >"$root/etc/hostname"
echo '127.0.0.1 localhost guest' >"$root/etc/hosts"
echo 'nameserver 198.51.100.1' >"$root/etc/resolv.conf"
ssh-keygen -q -t ed25519 -N '' -f "$out/key"
install -D -m 600 "$out/key.pub" "$root/root/.ssh/authorized_keys"
cp "$root"/boot/vmlinuz-* "$out/vmlinuz"
cp "$root"/boot/initrd.img-* "$out/initrd"
mkfs.ext4 -q -d "$root" "$out/disk.new" 3G
rm -rf --one-file-system "$root"
mv "$out/disk.new" "$out/disk"
