#!/usr/bin/env bash
# The steps of `make arm64`. It boots Debian 13 for arm64 with pages of 4 and 16 KiB, and runs guest.sh there.
# One of these guests writes the initramfs of a child, which this machine's mknetd then boots.
. "$(dirname "$0")/../../lab/rig.sh"
here=$PWD/tests/real/arm64 out=$PWD/bin/arm64
root=$out/root state=$out/apt arch=arm64
. scripts/debian.sh

# make_root only unpacks, because this machine cannot run the packages' scripts. Later runs use the root again.
make_root() {
	local deb name
	rm -rf --one-file-system "$root"
	mkdir -p "$root" "$state/archives/partial"
	update trixie
	apt get install -qq --download-only --no-install-recommends '?essential' mawk kmod procps busybox-static iptables \
		nftables conntrack iproute2 iputils-ping curl ca-certificates openssl socat dnsmasq-base git \
		containernetworking-plugins linux-image-cloud-arm64 linux-image-arm64-16k
	for deb in "$state"/archives/base-files_*.deb "$state"/archives/*.deb; do
		dpkg-deb --fsys-tarfile "$deb" | tar -C "$root" -x --keep-directory-symlink \
			--exclude='*/kernel/sound' --exclude='*/kernel/drivers/'{gpu,media,net/wireless,net/ethernet} --exclude=./usr/share/doc
	done
	for name in ip{,6}tables{,-save,-restore}; do ln -sf xtables-nft-multi "$root/usr/sbin/$name"; done
	ln -sf mawk "$root/usr/bin/awk"
	for name in "$root"/usr/lib/modules/*; do depmod -b "$root" "${name##*/}"; done
	echo 'hosts: files dns' >"$root/etc/nsswitch.conf"
	echo '127.0.0.1 localhost' >"$root/etc/hosts"
	touch "$root/var/lib/dpkg/status"
	for name in group passwd; do cp "$root/usr/share/base-passwd/$name.master" "$root/etc/$name"; done
}

release_of() { basename "$root"/usr/lib/modules/*-"$1"; } # FLAVOUR

# make_initrd prints an initramfs that mounts the disk.
make_initrd() { # RELEASE
	local first=$out/first module number=10
	rm -rf "$first"
	mkdir -p "$first"/{dev,new}
	cp "$root/usr/bin/busybox" "$first"
	while read -r _ module _; do
		number=$((number + 1))
		xz -dcf "$module" >"$first/$number.ko"
	done < <(modprobe -d "$root" -S "$1" --show-depends -a virtio_pci virtio_blk crc32c_generic ext4 | grep ^insmod | awk '!seen[$2]++')
	install /dev/stdin "$first/init" <<-'INIT'
		#!/busybox sh
		for module in /*.ko; do /busybox insmod $module; done
		/busybox mount -t devtmpfs dev /dev
		until /busybox mount -t ext4 /dev/vda /new; do /busybox sleep 1; done
		exec /busybox switch_root /new /bin/bash /root/guest.sh boot $steps
	INIT
	(cd "$first" && find . | busybox cpio -o -H newc 2>/dev/null)
}

boot() { # FLAVOUR STEP...
	local release qemu
	release=$(release_of "$1")
	make_initrd "$release" >"$out/initrd"
	# The guest's clock counts instructions, so a busy machine breaks no time limit there.
	qemu-system-aarch64 -M virt -cpu neoverse-n1 -accel tcg -icount shift=0 -m 3G -nodefaults -display none -no-reboot \
		-serial "file:$out/console" -kernel "$root/boot/vmlinuz-$release" -initrd "$out/initrd" -device virtio-rng-pci \
		-append "console=ttyAMA0 quiet mitigations=off panic=-1 steps=\"${*:2}\"" \
		-drive "file=$out/disk,format=raw,if=virtio,snapshot=on" -drive "file=$out/child.cpio,format=raw,if=virtio" &
	qemu=$!
	keep_awake $qemu 3600
	wait $qemu
	cat "$out/console"
	grep -q '^all steps have passed' "$out/console"
}

scripts/setup.sh scripts/debian-packages.txt "$here/packages.txt"
[ -e "$root/etc/passwd" ] || make_root
cp bin/dist/*-arm64.deb "$root/root/mknet.deb"
cp "$here/guest.sh" "$root/root/"
GOARCH=arm64 go test -c -vet=off -ldflags=-s -o "$root/root/datapath.test" ./mknetd/internal/kernel/datapath
mkfs.ext4 -q -F -O ^has_journal -d "$root" "$out/disk" 3G
cp "$root/boot/vmlinuz-$(release_of cloud-arm64)" "$out/vmlinuz"
truncate -s 0 "$out/child.cpio"
truncate -s 48M "$out/child.cpio" # the kernel skips the zeros behind the archive

boot cloud-arm64 install pod child job initrd
boot arm64-16k install pod child job datapath
go_test -tags twokernel -run '^TestChildOnArm64$' ./tests/real/twokernel
