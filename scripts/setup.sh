#!/usr/bin/env bash
# Installs the missing Debian packages of the given lists. The default is packages.txt
# beside this file.
#
# usage: scripts/setup.sh [LIST...]
# exit:  0 all packages are installed, 1 one could not be installed
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
[ $# -gt 0 ] || set -- "$here/packages.txt"
PATH=$PATH:/usr/sbin:/sbin

missing=() services=()
for list in "$@"; do
	while read -r package command units; do
		case $package in
		'' | '#'*) continue ;;
		*:*) [ "${package#*:}" = "$(dpkg --print-architecture)" ] || continue ;;
		esac
		if [ -n "${command:-}" ]; then
			command -v "$command" >/dev/null || { missing+=("$package"); services+=($units); }
		else
			dpkg-query -W -f '${Status}' "$package" 2>/dev/null | grep -q 'ok installed' || missing+=("$package")
		fi
	done <"$list"
done
[ ${#missing[@]} -gt 0 ] || exit 0

if [ "$(id -u)" != 0 ]; then
	echo "setup: missing packages: ${missing[*]}" >&2
	echo "setup: run as root, or: sudo apt-get install ${missing[*]}" >&2
	exit 1
fi
# apt fails if another one runs, as under make -j.
exec 9</var/lib/apt
flock 9
echo "setup: installing ${missing[*]}"
export DEBIAN_FRONTEND=noninteractive
# Do not start these daemons here, because they would change the network. Tests start them in private hosts.
mkdir -p /etc/systemd/system
for unit in "${services[@]}"; do ln -sfn /dev/null "/etc/systemd/system/$unit"; done
export RUNLEVEL=1 # the same for a machine without systemd
apt-get update -qq
apt-get install -y -qq --no-remove --no-install-recommends "${missing[@]}" >/dev/null 9<&-
