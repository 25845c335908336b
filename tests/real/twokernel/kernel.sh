#!/usr/bin/env bash
# Gets a kernel for the guests from Debian.
#
# usage: kernel.sh NAME OUT    OUT gets vmlinuz, and the modules in kernel/lib/modules
#
#   6.1, 6.12, 6.18, ...  Debian's cloud kernel of that series
#   newest                the newest of them, also from backports and unstable
#   minimal               built from Debian's source of 6.12: tinyconfig, deploy/kernel.config
#                         and guest.config. It has no BTF and no modules.
#
# MIRROR names another Debian mirror.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
name=$1
mkdir -p "$2"
cd "$2"
state=$(dirname "$PWD")/apt # shared by the kernels beside OUT
arch=amd64 suites=(bookworm trixie trixie-backports sid)
. "$here/../../../scripts/debian.sh"

download() {
	local series=${name/newest/} release
	update "${suites[@]}"
	release=$(apt cache pkgnames "linux-image-${series:+$series.}" | sed -n 's/^linux-image-\([0-9].*-cloud-amd64\)$/\1/p' | sort -V | tail -n 1)
	if [ -z "$release" ]; then
		echo "kernel.sh: Debian has no kernel \"$name\"; name a series such as 6.12, or newest, or minimal" >&2
		exit 1
	fi
	# Since 6.19 a kernel comes in several packages.
	# shellcheck disable=SC2046 # names without spaces
	unpack $(apt cache pkgnames linux- | grep -Fx -e "linux-image-$release" -e "linux-base-$release" -e "linux-binary-$release" -e "linux-modules-$release")
	rm -rf kernel
	mkdir -p kernel/lib/modules
	mv "$(find packages -type d -path "*/lib/modules/$release")" kernel/lib/modules/
	cp "$(find packages kernel -type f -name 'vmlinuz*' -print -quit)" vmlinuz
	rm -r packages
}

# build compiles only what a change of the options needs.
build() {
	local options=("$here/../../../deploy/kernel.config" "$here/guest.config") wanted lost
	wanted=$(grep -h '^CONFIG_' "${options[@]}")
	[ ! -e vmlinuz ] || [ "$wanted" != "$(cat options)" ] || return 0
	if [ ! -d source ]; then
		update "${suites[@]}"
		unpack linux-source-6.12
		tar -C packages -xf packages/usr/src/linux-source-6.12.tar.xz --exclude=drivers/gpu/drm/amd/include
		mv packages/linux-source-6.12 source
		rm -r packages
	fi
	unset MAKEFLAGS VERSION # those of mknet's Makefile
	make -sC source tinyconfig >/dev/null
	echo "$wanted" >>source/.config
	make -sC source olddefconfig 2>/dev/null # it warns of each option that tinyconfig had set
	if lost=$(grep -vFxf source/.config <<<"$wanted"); then
		printf 'kernel.sh: these options are unknown, or need another one:\n%s\n' "$lost" >&2
		exit 1
	fi
	echo "kernel.sh: building the minimal kernel"
	make -sC source -j"$(nproc)" bzImage
	cp source/arch/x86/boot/bzImage vmlinuz
	echo "$wanted" >options
}

if [ "$name" = minimal ]; then
	build
elif [ ! -e vmlinuz ]; then
	download
fi
