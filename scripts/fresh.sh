#!/usr/bin/env bash
# Runs the first commands of README.md on new Debian systems with only Go, make and git. It tests the last commit.
# This machine provides the kernel, Go, its certificates and its way to the mirrors, and no other setting.
# Packages that you have built in bin/dist are copied too.
#
# usage: scripts/fresh.sh [COMMAND]   default: the README's commands
#
#   SUITES="bookworm trixie"    the releases; sid is Debian's unstable
#   AS="root container user"    root: with all capabilities, in a clone that a user has made
#                               container: root with Docker's default capabilities, in a copy without .git
#                               user: no root; an administrator runs the line that the first `make demo` prints
#   COLD=1                      without this machine's Go caches, for the times of a first run
#   MIRROR=URL                  another Debian mirror
set -euo pipefail
cd "$(dirname "$0")/.."
. scripts/host.sh
umask 022
why=$(why_no_private_host)
[ -z "$why" ] || fail "fresh: $why" "run it as root, on a machine or in a privileged container"
read -ra suites <<<"${SUITES:-bookworm trixie}"
read -ra roles <<<"${AS:-root container user}"
for role in "${roles[@]}"; do
	[[ $role == @(root|container|user) ]] || fail "fresh: AS has \"$role\"" "use root, container or user"
done
scripts/setup.sh <(echo debootstrap debootstrap) scripts/debian-packages.txt

# The first block of commands with `make demo`.
readme=$(awk '/^```/ { if (found) exit; block = ""; next } { block = block $0 "\n" } /^make demo/ { found = 1 } END { if (found) printf "%s", block }' README.md)
commands=${1:-$readme}
[ -n "$commands" ] || { echo "fresh: README.md has no block with 'make demo'" >&2; exit 1; }

work=$(mktemp -d /var/tmp/mknet-fresh.XXXXXX)
trap 'rm -rf --one-file-system "$work"' EXIT
trap 'exit 130' INT TERM HUP
base=$work/base root=$work/run/root
git -c safe.directory="$PWD" bundle create -q "$work/commits" HEAD

make_base() { # SUITE
	local packages=ca-certificates,git,make
	# Debian's installer adds the dynamic busybox, and the demo would take the static one. Both must do.
	[ "$1" != bookworm ] || packages+=,busybox
	rm -rf --one-file-system "$base"
	unshare --mount debootstrap --variant=minbase --include=$packages "$1" "$base" ${MIRROR:+"$MIRROR"} >"$work/log" 2>&1 ||
		{ tail "$work/log"; exit 1; }
	cp --parents /etc/resolv.conf /etc/hosts /etc/ssl/certs/ca-certificates.crt "$base"
	mirror_settings >"$base/etc/apt/apt.conf.d/mirror"
	echo user:x:1000:1000::/home/user:/bin/bash >>"$base/etc/passwd"
	echo user:x:1000: >>"$base/etc/group"
	install -d -m 700 "$base/home/user"
}

make_root() { # ROLE
	local clone=$root/home/user/mknet
	rm -rf --one-file-system "$work/run"
	mkdir "$work/run"
	cp -a "$base" "$root"
	git -c advice.detachedHead=false -c init.defaultBranch=main clone -q "$work/commits" "$clone"
	[ "$1" != container ] || rm -rf "$clone/.git"
	[ ! -d bin/dist ] || cp -r --parents bin/dist "$clone"
	chown -R 1000:1000 "$root/home/user"
}

# All processes of a command end with it.
enter() { unshare --mount --pid --fork --kill-child scripts/fresh-enter.sh "$root" "$@" </dev/null; } # ROLE COMMAND

# ask_administrator installs the packages that `make demo` names to a user. It must name them before it compiles.
ask_administrator() {
	local line
	enter user 'make demo' 2>&1 | tee "$work/log"
	line=$(grep -o 'apt-get update && .*' "$work/log") || return 1
	[ ! -e "$root/home/user/mknet/bin/mknetd" ] && enter root "DEBIAN_FRONTEND=noninteractive sh -c '$line' >/dev/null"
}

enabled_services() { find "$root/etc" -path '*/systemd/*.wants/*' -o -path '*/rc?.d/S*' | sort; }

play() { # ROLE
	local before
	[ "$1" != user ] || ask_administrator || return 1
	before=$(enabled_services)
	enter "$1" "$commands" || return 1
	[[ $commands == make* ]] || return 0 # another command may install mknet
	diff <(echo "$before") <(enabled_services) || { echo "fresh: the commands have enabled a service" >&2; return 1; }
}

status=0 summary=()
for suite in "${suites[@]}"; do
	make_base "$suite"
	for role in "${roles[@]}"; do
		echo "== $suite, as $role"
		make_root "$role"
		start=$SECONDS result=passed
		play "$role" || { result=FAILED status=1; }
		summary+=("fresh: $suite, as $role: $result, took $((SECONDS - start)) s")
	done
done
printf '%s\n' "${summary[@]}"
exit $status
