#!/usr/bin/env bash
# Makes the boot files of a host that starts children itself: the image of image.sh, with QEMU, virtiofsd, and the
# kernel in /boot.
#
# usage: nested-image.sh IMAGE    IMAGE is the OUT of image.sh; IMAGE/nested gets vmlinuz and initramfs
set -euo pipefail
cd "$1"

rm -rf nested
mkdir -p nested/root/boot
cp vmlinuz nested/
cp vmlinuz "nested/root/boot/vmlinuz-$(ls kernel/lib/modules)"

programs=("$(command -v qemu-system-x86_64)")
# Some builds have the emulator built in, and each release of Debian has another virtiofsd.
for program in /usr/lib/x86_64-linux-gnu/qemu/accel-tcg-x86_64.so /usr/lib/qemu/virtiofsd /usr/libexec/virtiofsd; do
	[ ! -e $program ] || programs+=("$program")
done
# shellcheck disable=SC2046 # a list of paths without spaces
cp -L --parents $(ldd "${programs[@]}" | awk '/\(0x/ { print $(NF-1) }' | grep / | sort -u) "${programs[@]}" \
	/usr/share/seabios/*.bin /usr/share/qemu/{kvmvapic,linuxboot_dma}.bin nested/root/

(cat initramfs && cd nested/root && find . | busybox cpio -o -H newc 2>/dev/null) >nested/initramfs
rm -r nested/root
