#!/usr/bin/env bash
# Gets a kernel for the guests from Debian. It installs nothing and leaves this machine's apt
# sources alone. apt checks the archive's signatures.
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

apt() {
	"apt-$1" -o Dir::Etc::SourceList="$state/sources.list" -o Dir::Etc::SourceParts="$state/none" -o Dir::Etc::PreferencesParts="$state/none" \
		-o Dir::State::Lists="$state/lists" -o Dir::State::status=/dev/null -o Dir::Cache="$state" \
		-o APT::Architecture=amd64 -o Acquire::Languages=none -o Acquire::Retries=3 -o APT::Sandbox::User=root "${@:2}"
}

update() {
	mkdir -p "$state/lists/partial" "$state/none"
	for suite in bookworm trixie trixie-backports sid; do
		echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] ${MIRROR:-http://deb.debian.org/debian} $suite main"
	done >"$state/sources.list"
	apt get -qq --error-on=any update
}

# unpack PACKAGE... unpacks into the folder "packages".
unpack() {
	rm -rf packages ./*.deb
	apt get -qq download "$@"
	for deb in *.deb; do dpkg -x "$deb" packages; done
	rm ./*.deb
}

download() {
	local series=${name/newest/} release
	update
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
		update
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
