//go:build twokernel

package twokernel

import (
	"strings"
	"testing"
)

// TestChildOnArm64 boots the kernel and the initramfs that `make arm64` has made.
func TestChildOnArm64(t *testing.T) {
	h := privateHost(t)
	h.serve("mknetd")
	files := binDir(t) + "/arm64"
	h.do(strings.ReplaceAll(`mknetd child run web --boot-timeout 0 --agent hvsock:///run/vsock:1023 --allow example.org:80 --
		qemu-system-aarch64 -M virt,memory-backend=memory -cpu neoverse-n1 -smp 1,maxcpus=2 -m 512M -nodefaults
		-object memory-backend-memfd,id=memory,size=512M,share=on -display none -serial stdio -no-reboot
		-chardev socket,id=vsock,path=/run/vsock.qemu -device vhost-user-vsock-pci,chardev=vsock
		-kernel `+files+`/vmlinuz -initrd `+files+`/child.cpio -append 'console=ttyAMA0 quiet panic=-1 {cmdline}'
		</dev/null 2>&1`, "\n", " "), "aarch64", "the page of the site", "refused", "example.com")
}
