//go:build twokernel

package twokernel

import (
	"testing"

	"mknet/tests/lab/netlab"
)

const packImage = "mke2fs -q -t ext4 -d root root.img 16M"

// makeImage makes root.img, which has an init, the workload, and no file of mknet.
func makeImage(h *host) {
	h.t.Helper()
	h.writeServer("root")
	h.write("root/etc/inittab", "::once:/app/server")
	h.write("root/etc/resolv.conf", "nameserver 192.0.2.53") // of the machine that has built the image
	h.do(`mkdir root/{dev,proc,run,sbin,sys,tmp} && ln -s /bin/busybox root/sbin/init && ` + packImage)
}

// bootImage runs a block of "Boot an image", and checks the child before and after a new shim.
func bootImage(h *host, block string) {
	h.t.Helper()
	h.serve("mknetd")
	h.start(h.page().boot + block)
	h.awaitServer()
	h.do(inChild("touch /app/new; grep vda /proc/mounts"), "Read-only file system", "ext4 ro")
	h.obeysItsList()
	h.survivesItsShim()
}

func powerOff(h *host) {
	h.t.Helper()
	h.do(inChild("readlink /proc/1/exe"), "/bin/busybox")
	h.try(inChild("poweroff")) // the reply may not come
	h.wait(0)
}

func TestCommandOfAnImage(t *testing.T) {
	h := privateHost(t)
	h.writeServer("root") // this image has no /etc, and no mount point
	h.do(packImage)
	bootImage(h, h.page().command)
	h.endServer()
	h.wait(7)
}

func TestInitOfAnImage(t *testing.T) {
	h := privateHost(t)
	makeImage(h)
	bootImage(h, h.page().ownInit)
	powerOff(h)
}

// makeInitramfs makes initramfs.img, whose init knows mknet only by the given lines. Its length is no
// multiple of 4.
func makeInitramfs(h *host, lines string) {
	h.t.Helper()
	h.write("base/init", `#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc
mount -t devtmpfs dev /dev
for module in virtio virtio_ring virtio_pci_legacy_dev virtio_pci_modern_dev virtio_pci virtio_blk; do
	insmod /lib/$module.ko
done
mount -t ext4 -o ro /dev/vda /new
`+lines+`
mount --move /dev /new/dev
mount --move /proc /new/proc
exec switch_root /new /sbin/init`)
	h.do(`mkdir base/{bin,dev,lib,new,proc} && ` + netlab.CopyBusybox("base") + ` &&
find ` + h.kernel + ` -name 'virtio*.ko' -exec cp -t base/lib {} + &&
(cd base && find . | cpio --quiet -o -H newc) | gzip > initramfs.img &&
{ [ $(($(stat -c %s initramfs.img) % 4)) != 0 ] || truncate -s +1 initramfs.img; }`)
}

func TestOwnInitramfs(t *testing.T) {
	h := privateHost(t)
	p := h.page()
	makeImage(h)
	makeInitramfs(h, p.initLines)
	bootImage(h, p.appended)
	powerOff(h)
}

// In the base, /lib is a directory, and /usr a link. On Debian it is the other way round, and
// neither the base's script nor the host's bash may lose a file.
func TestPlainArchiveAfterAnother(t *testing.T) {
	h := privateHost(t)
	h.serve("mknetd")
	h.write("base/lib/one", "the base has /lib")
	h.write("base/system/two", "the base has /usr")
	h.do(`ln -s system base/usr && (cd base && find . | cpio --quiet -o -H newc) | gzip > child.cpio &&
{ [ $(($(stat -c %s child.cpio) % 4)) != 0 ] || truncate -s +1 child.cpio; }`)
	h.do("mknetd child initrd --kernel " + h.kernel + ` -- bash -c 'echo "$(< /lib/one), $(< /usr/two)"; exit 3' >> child.cpio`)
	h.start(h.page().run)
	h.wait(3, "the base has /lib, the base has /usr")
}
