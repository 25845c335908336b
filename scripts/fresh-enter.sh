#!/usr/bin/env bash
# Runs a command in a root of fresh.sh. It must be the first process of new mount and PID namespaces.
#
# usage: fresh-enter.sh ROOT root|container|user COMMAND
set -euo pipefail
root=$1 role=$2 command=$3
[ $$ = 1 ] || { echo "fresh-enter.sh is a part of fresh.sh" >&2; exit 2; }
{ read -r goroot; read -r cache; read -r modules; read -r proxy; } < <(go env GOROOT GOCACHE GOMODCACHE GOPROXY)

home=/root path=/usr/local/go/bin:/usr/sbin:/usr/bin:/sbin:/bin become=()
case $role in
container)
	capabilities=-all$(printf ',+%s' chown dac_override fowner fsetid kill setgid setuid setpcap net_bind_service net_raw \
		sys_chroot mknod audit_write setfcap)
	become=(setpriv --bounding-set="$capabilities" --inh-caps=-all)
	;;
user)
	home=/home/user path=/usr/local/go/bin:/usr/bin:/bin
	become=(setpriv --reuid 1000 --regid 1000 --clear-groups)
	;;
esac

# lend_cache shares a cache of Go, which finds its entries by their content, and so can hide no missing file.
# The user gets an overlay, because this machine's files must stay root's.
lend_cache() { # DIRECTORY PATH-IN-HOME
	local target=$root$home/$2 layer=$root/../layers/$2
	mkdir -p "$1" "$target" "$layer"/{upper,work}
	if [ "$role" = user ]; then
		mount -t overlay -o "lowerdir=$1,upperdir=$layer/upper,workdir=$layer/work,metacopy=on" cache "$target"
		chown -R 1000:1000 "$root$home/${2%%/*}"
	else
		mount --bind "$1" "$target"
	fi
}

mount --bind "$root" "$root"
cd "$root"
mkdir -p usr/local/go old
mount --bind -o ro "$goroot" usr/local/go
if [ -z "${COLD:-}" ]; then
	lend_cache "$cache" .cache/go-build
	lend_cache "$modules" go/pkg/mod
fi
mount -t proc proc proc
mount -t tmpfs -o mode=755 run run
mount -t tmpfs -o nosuid,nodev tmp tmp
if [ "$role" = container ]; then # it keeps the few devices of debootstrap
	mount --bind -o ro /sys sys
	mount --bind -o ro proc/sys proc/sys
	mount -t devpts -o newinstance,ptmxmode=666 pts dev/pts
else
	mount --rbind /sys sys
	mount --rbind /dev dev
fi
# Use pivot_root, because in a chroot mounts cannot be made private, and programs do not find their own file.
pivot_root . old
cd /home/user/mknet
umount -l /old

mapfile -t mirrors < <(env | grep -iE '^((https?|no)_proxy|MIRROR)=')
# Real root has no reason to skip a test.
[ "$role" = root ] || unset MKNET_REQUIRE
mapfile -t limits < <(env | grep -E '^(MKNET_REQUIRE|TEST_LIMIT|KVM)=')
# This shell stays, to collect orphans as an init does.
env -i HOME=$home TERM=dumb PATH=$path GOPROXY="$proxy" "${mirrors[@]}" "${limits[@]}" "${become[@]}" bash -euxc "$command" || exit
