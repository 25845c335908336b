#!/usr/bin/env bash
# Makes the Debian package.
#
# usage: scripts/deb.sh TREE VERSION ARCH FILE    TREE has bin/, deploy/ and the docs
set -euo pipefail
tree=$1 version=${2#v} arch=$3 file=$4
case $arch in
amd64) qemu="qemu-system-x86" ;;
arm64) qemu="qemu-system-arm" ;;
*) qemu="qemu-system" ;;
esac
umask 022
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"

DESTDIR=$root PREFIX=/usr "$tree/deploy/install.sh"
rm -r "${root:?}/usr/bin" # postinst makes the link
gzip -9n <"$tree/CHANGELOG.md" >"$root/usr/share/doc/mknet/changelog.gz"
gzip -9n "$root"/usr/share/man/man8/*.8
size=$(du -sk --apparent-size "$root" | cut -f1)
install -D -m 755 -t "$root/DEBIAN" "$tree"/deploy/debian/p*
install -m 644 -t "$root/DEBIAN" "$tree/deploy/debian/conffiles"
sed "s/@VERSION@/${version//-/+}/; s/@ARCH@/$arch/; s/@SIZE@/$size/; s/@QEMU@/$qemu/" \
	"$tree/deploy/debian/control" >"$root/DEBIAN/control"
(cd "$root" && find usr -type f -exec md5sum {} + | sort -k2 >DEBIAN/md5sums)
dpkg-deb --root-owner-group -Zgzip --build "$root" "$file"
