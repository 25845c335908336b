#!/usr/bin/env bash
# Installs the missing Debian packages of the given lists, and neither starts nor enables their services. Without root
# or apt, it only names the missing programs. The default lists have all that the tests on this kernel need.
#
# A line of a list is PACKAGE[:ARCH] [PROGRAM...]. The package is not needed if one of the programs or files exists.
# Without a program, dpkg must know the package. PACKAGE:ARCH is only for that architecture, and A|B takes the first
# package that apt knows.
#
# usage: scripts/setup.sh [LIST...]
# exit:  0 nothing is missing now; any other status: something is
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
. "$here/host.sh"
[ $# -gt 0 ] || set -- "$here/../tests/packages.txt" "$here/packages.txt"

is_present() { # PACKAGE [PROGRAM...]
	local program
	for program in "${@:2}"; do
		if has "$program" || [[ $program == /* && -e $program ]]; then return 0; fi
	done
	[ $# = 1 ] && [[ $(dpkg-query -W -f '${Status}' "$1" 2>/dev/null) == *'ok installed'* ]]
}

# choose_packages prints one package for each missing line.
choose_packages() {
	local choices package
	for choices in "${missing[@]}"; do
		for package in ${choices//|/ }; do
			if [ "$package" = "$choices" ] || [ -n "$(apt-cache madison "$package")" ]; then break; fi
		done
		echo "$package"
	done | sort -u | paste -sd ' '
}

# forbid_starts keeps the packages' scripts from starting a daemon, see invoke-rc.d(8). The policy concerns only this
# run of apt, so it does no harm if a kill leaves it behind. An administrator's own policy stays.
forbid_starts() {
	export MKNET_SETUP=1 RUNLEVEL=1 SYSTEMD_OFFLINE=1
	[ ! -e /usr/sbin/policy-rc.d ] || return 0
	own_policy=/usr/sbin/policy-rc.d
	printf '#!/bin/sh\n[ -z "$MKNET_SETUP" ] || exit 101\n' >$own_policy
	chmod 755 $own_policy
}

# disable_services keeps the services of packages from starting at the next boot.
disable_services() { # PACKAGE...
	local file
	while read -r file; do
		case $file in
		/etc/init.d/*) update-rc.d "${file##*/}" disable &>/dev/null || true ;; # it fails for a script without links
		*) find /etc/systemd -lname "*/${file##*/}" -delete ;;
		esac
	done < <(dpkg -L "$@" 2>/dev/null | grep -E '^/etc/init.d/.|/systemd/(system|user)/[^/]+\.(service|socket|timer|path|target)$')
}

missing=() programs=()
for list; do
	while read -r package checks; do
		case $package in
		'' | '#'*) continue ;;
		*:*) [ "${package#*:}" = "$(host_arch)" ] || continue ;;
		esac
		# shellcheck disable=SC2086 # several words
		if ! is_present "${package%:*}" $checks; then
			missing+=("${package%:*}")
			checks=${checks:-$package}
			programs+=("${checks%% *}")
		fi
	done <"$list"
done
[ ${#missing[@]} -gt 0 ] || exit 0

if ! has apt-get; then
	fail "setup: these programs are missing: ${programs[*]}" "install them with your package manager, and try again"
elif [ "$(id -u)" != 0 ]; then
	fail "setup: these programs are missing: ${programs[*]}" \
		"run this as root, and try again: apt-get update && apt-get install -y --no-install-recommends $(choose_packages)"
fi

# apt fails if another one runs, as under make -j.
exec 9</var/lib/apt
flock 9
export DEBIAN_FRONTEND=noninteractive
apt-get update -qq || echo "setup: apt could not update each of its sources; going on with the others" >&2
read -ra packages < <(choose_packages)
install=(apt-get install -y -qq --no-remove --no-install-recommends --option=DPkg::Lock::Timeout=600 "${packages[@]}")
# The line of an upgrade has the old version in brackets. Its services stay as they are.
mapfile -t new < <("${install[@]}" --simulate | awk '$1 == "Inst" && $3 !~ /^\[/ { print $2 }')
echo "setup: installing ${packages[*]} (${#new[@]} packages with their dependencies)"
own_policy=
trap 'rm -f $own_policy; disable_services "${new[@]}"' EXIT
forbid_starts
"${install[@]}" >/dev/null 9<&-
