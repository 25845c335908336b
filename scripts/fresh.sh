#!/usr/bin/env bash
# Runs the first commands of README.md on a Debian with only Go, make and git, like on a
# new user's machine. It tests the last commit. This machine provides the kernel, Go with its caches,
# the certificates and the access to a Debian mirror. Packages that you have built in
# bin/dist are copied too.
#
# usage: scripts/fresh.sh [COMMAND]   default: the README's commands
set -euo pipefail
cd "$(dirname "$0")/.."
scripts/setup.sh <(echo debootstrap debootstrap)

# The first block of commands with `make demo`.
readme=$(awk '/^```/ { if (found) exit; block = ""; next } { block = block $0 "\n" } /^make demo/ { found = 1 } END { if (found) printf "%s", block }' README.md)
commands=${1:-$readme}
[ -n "$commands" ] || { echo "fresh: README.md has no block with 'make demo'" >&2; exit 1; }

root=$(mktemp -d /var/tmp/mknet-fresh.XXXXXX)
trap 'rm -rf --one-file-system "$root" "$root.log"' EXIT
trap 'exit 130' INT TERM HUP
chmod 755 "$root" # some tests run as other users
mirror=$(grep -rhoE 'https?://[^ ]+/debian/?( |$)' /etc/apt/sources.list /etc/apt/sources.list.d 2>/dev/null | grep -v snapshot | head -n 1 || true)
# shellcheck disable=SC2086 # without a mirror debootstrap uses its default
debootstrap --variant=minbase --include=ca-certificates,git,make "$(. /etc/os-release && echo "$VERSION_CODENAME")" "$root" $mirror >"$root.log" 2>&1 ||
	{ tail "$root.log"; exit 1; }
cp /etc/resolv.conf /etc/hosts "$root/etc/"
cp /etc/apt/apt.conf.d/* "$root/etc/apt/apt.conf.d/" # for example a proxy
git clone -q . "$root/root/mknet"
[ ! -d bin/dist ] || cp -r --parents bin/dist "$root/root/mknet"
go=$(go env GOROOT)
# Go finds compiled packages by their content, so its cache can hide no missing file.
cache=$(go env GOCACHE)
modules=$(go env GOMODCACHE) # go.sum must still list each module
mkdir -p "$modules" "$root/root/go/pkg/mod" "$cache" "$root/root/.cache/go-build" "$root/usr/local/go" "$root/old"

# Use pivot_root, because in a chroot mounts cannot be made private, and programs do not
# find their own file. All processes end with the first one.
unshare --mount --pid --fork --kill-child --propagation private bash -euc '
	mount --bind "$0" "$0"
	cd "$0"
	mount --bind "$1" usr/local/go
	mount --bind "$3" root/.cache/go-build
	mount --bind "$4" root/go/pkg/mod
	mount --bind /etc/ssl/certs etc/ssl/certs
	mount -t proc proc proc
	mount --rbind /sys sys
	mount --rbind /dev dev
	mount -t tmpfs -o mode=755 run run
	mount -t tmpfs tmp tmp
	pivot_root . old
	cd /root/mknet
	umount -l /old
	exec env -i HOME=/root TERM=dumb PATH=/usr/local/go/bin:/usr/sbin:/usr/bin:/sbin:/bin bash -euxc "$2"
' "$root" "$go" "$commands" "$cache" "$modules" </dev/null
