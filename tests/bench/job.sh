# The variants of job.go. $KERNEL is a directory of tests/real/twokernel/kernel.sh.

in_child() { mknetd run --child --kernel "$KERNEL" -- "$@"; }

# A namespace plays the child, over a Unix socket. That shows the cost of mknet without that of the emulation.
in_namespace() {
	mknetd child run job --agent unix:///run/job.sock --exec "${*@Q}" -- unshare --net bash -c \
		'echo "$0" > /run/cmdline; exec mk-agent run --cmdline /run/cmdline --state-dir "$(mktemp -d -p /run)" --resolv-conf none' '{cmdline}'
}

# bare_qemu is the QEMU of in_child without vsock. busybox mounts the same files, runs true, and powers off.
bare_qemu() {
	rm -f /run/files
	if [ -x /usr/libexec/virtiofsd ]; then
		/usr/libexec/virtiofsd --socket-path /run/files --shared-dir /run/root --sandbox chroot &
	else
		/usr/lib/qemu/virtiofsd --socket-path=/run/files -o source=/run/root,sandbox=chroot --rlimit-nofile=0 &
	fi
	until [ -S /run/files ]; do sleep 0.002; done
	eval "$qemu" | grep has-run
}

prepare() {
	mkdir -p /run/project /run/root/usr /run/bare/new && cd /run/project || return
	mknetd serve &> /run/mknetd.log &
	mknetd names &> /run/names.log &
	mount -o bind,ro /usr /run/root/usr && ln -s usr/{bin,lib,lib64} /run/root || return

	qemu=$(mknetd run --child --kernel "$KERNEL" --print-command -- true | sed -e 's/.* -- //' -e 's/ {cmdline}//' \
		-e "s/ -chardev '[^']*vsock[^']*'//; s/ -device '[^']*vsock[^']*'//" \
		-e "s|{virtiofs}|/run/files|; s|{kernel}|$KERNEL/vmlinuz|; s|{initrd}|/run/bare.cpio|") || return
	(
		cd /run/bare
		mknetd child initrd --kernel "$KERNEL/kernel" --module virtiofs 2> /dev/null | busybox cpio -id 2> /dev/null
		rm -f init mknet/mk-agent mknet/modules/*{tun,vsock,console}*
		cp "$(command -v busybox)" .
		for library in $(ldd "$(command -v busybox)" 2>/dev/null | grep -o '/[^ ]*'); do install -D "$library" ".$library"; done
		printf '%s\n' '#!/busybox sh' 'for m in /mknet/modules/*; do /busybox insmod $m; done 2> /dev/null' \
			'/busybox mount -t virtiofs host /new && /busybox chroot /new /bin/true && echo has-run' '/busybox poweroff -f' > init
		chmod +x init
		find . | busybox cpio -o -H newc > /run/bare.cpio 2> /dev/null
	) && bare_qemu && in_child true
}
