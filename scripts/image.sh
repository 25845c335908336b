#!/bin/bash
# image.sh OUT.tar: packs mknetd, the CNI plugins that it installs on a node, and both versions
# of this machine's iptables with their libraries.
set -eu
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
mkdir -p "$root"/{tmp,run,proc,sys,dev,etc,usr/local/sbin,plugins}
mkdir -p "$root/var/run"
ln -s /run/wireguard "$root/var/run/" # for the socket of wireguard-go, on a kernel without WireGuard
cp bin/mknetd "$root/usr/local/sbin/"
cp bin/mk-cni bin/portmap bin/loopback "$root/plugins/"
programs=$(echo /usr/sbin/xtables-{nft,legacy}-multi)
links=$(echo /usr/sbin/ip{,6}tables-{nft,legacy}{,-restore,-save})
extensions=$(echo /usr/lib/*/xtables/lib{xt,ipt,ip6t}_*.so)
libraries=$(ldd $programs $extensions | grep -o '/lib[^ ]* ' | sort -u)
cp -P --parents $programs $links $extensions "$root"
cp -L --parents $libraries "$root"
for name in ip{,6}tables{,-save,-restore}; do # mknetd makes the link "flavour"
	for flavour in nft legacy; do
		mkdir -p "$root/iptables/$flavour"
		ln -s "/usr/sbin/${name/tables/tables-$flavour}" "$root/iptables/$flavour/$name"
	done
	ln -s "/iptables/flavour/$name" "$root/usr/local/sbin/"
done
find "$root" -exec touch -h -d @0 {} + # equal files give an equal image
go run -C scripts/image . "$root" localhost/mknet:latest "$(realpath -m "$1")" /usr/local/sbin/mknetd serve
