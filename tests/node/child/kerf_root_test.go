package child

import (
	"strings"
	"testing"

	"mknet/tests/lab/kerf"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// foreignFiles makes an image and an initramfs without mk-agent, and that initramfs with mknet's addition.
// Each of these inits prints its user.
var foreignFiles = netlab.CopyBusybox("images/own") + `
printf '#!/bin/busybox sh\necho "init runs as $(/bin/busybox id -u)"\n' >images/own/init
chmod +x images/own/init
pack() { (cd "$1"; find . | cut -c3- | grep . | cpio --quiet -o -H newc); }
pack images/own >foreign.cpio
cp -a images/own mixed
ln -s busybox mixed/bin/sh
mknetd child initrd --append | gzip -d | cpio --quiet -id -D mixed
pack mixed >mixed.cpio`

// Root in a child controls the host, and only mk-agent starts a program as another user.
func TestKerfStartsAnInitOnlyAsRoot(t *testing.T) {
	h := newKerfHost(t, node.New(t), kerf.Since(t, kerf.MK5))
	h.BuildInDaxfs()
	h.shell(t, foreignFiles)
	const image = "--image=own --entrypoint=/init "
	for _, c := range []struct{ name, options, words string }{
		{"an image without an initramfs", image, "no initramfs with mk-agent"},
		{"another initramfs", "--initrd=foreign.cpio", "no initramfs with mk-agent"},
		{"the last initramfs counts", "--initrd=any.cpio -iforeign.cpio", "no initramfs with mk-agent"},
		{"another rdinit", "--initrd=mixed.cpio --cmdline=rdinit=/init", "rdinit="},
		{"an rdinit that the kernel does not find", image + "--initrd=any.cpio -c rdinit=/missing", "rdinit="},
	} {
		t.Run(c.name, func(t *testing.T) {
			options := strings.Fields("-- --kernel=vmlinuz " + c.options)
			r := h.create(t).with(options...).refused(c.words, "--user root")
			allowed := r.next().with(append([]string{"--user", "root"}, options...)...)
			allowed.ends(125, "never online")
			netlab.Contains(t, allowed.read("stdout"), "init runs as 0")
		})
	}
	t.Run("an rdinit in the words of kerf start", func(t *testing.T) {
		h.create(t).idle("--initrd=mixed.cpio", "--append", "rdinit=/init").refused("rdinit=")
	})
	t.Run("another /init beside the agent", func(t *testing.T) {
		r := h.create(t).job("echo job runs as $(busybox id -u)", "--initrd=mixed.cpio")
		r.ends(0)
		netlab.Contains(t, r.read("stdout"), "job runs as 65534")
	})
	t.Run("another /init beside the agent, and no job", func(t *testing.T) {
		r := h.create(t).idle("--initrd=mixed.cpio")
		r.ends(125, "--user root")
		r.lacks("init runs")
	})
	t.Run("an image behind the agent", func(t *testing.T) {
		r := h.create(t).idle(strings.Fields(image)...)
		r.ends(125, "--user root")
		r.lacks("init runs")
	})
}
