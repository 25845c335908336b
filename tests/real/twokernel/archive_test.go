//go:build twokernel

package twokernel

import (
	"regexp"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// pack makes child.cpio, and returns the memory that `child initrd` names, in MiB.
func (h *host) pack(arguments string) (memoryMiB string) {
	h.t.Helper()
	note := h.do("mknetd child initrd --kernel " + h.kernel + " " + arguments + " 2>&1 > child.cpio")
	match := regexp.MustCompile(`needs (\d+) MiB`).FindStringSubmatch(note)
	if match == nil {
		h.t.Fatalf("child initrd names no memory: %s", note)
	}
	return match[1]
}

// startWith starts the page's child with another size of memory.
func (h *host) startWith(memoryMiB string) {
	h.t.Helper()
	run := h.edit(h.edit(h.page().run, "-m 256", "-no-reboot -m "+memoryMiB), "size=256M", "size="+memoryMiB+"M")
	h.start(h.edit(run, "{cmdline}", "no_timer_check {cmdline}"))
}

// waitForFailure is wait for a child whose agent refuses the archive, and has nothing else to complain about.
func (h *host) waitForFailure(words ...string) {
	h.t.Helper()
	h.wait(125, words...)
	h.do("! grep -e WARN -e 'the command ran' child.log")
}

// bootsWithItsMemory packs the files that script makes, and boots them with the memory that `child initrd`
// names. It returns that size.
func bootsWithItsMemory(h *host, script, files string) (memoryMiB string) {
	h.t.Helper()
	h.serve("mknetd")
	h.do("mkdir data && (cd data && " + script + ")")
	memoryMiB = h.pack(`--add data=/data -- busybox sh -c 'busybox ls /data | busybox wc -l; echo the command ran'`)
	h.startWith(memoryMiB)
	h.wait(0, "\n"+files+"\r\nthe command ran")
	return memoryMiB
}

func failsWithLess(h *host, memoryMiB string) {
	h.t.Helper()
	h.startWith("256")
	h.waitForFailure("does not fit into the child's memory", "at least "+memoryMiB+" MiB")
}

func TestMemoryOfASmallArchive(t *testing.T) { bootsWithItsMemory(privateHost(t), "touch one", "1") }

func TestMemoryOfSmallFiles(t *testing.T) {
	bootsWithItsMemory(privateHost(t), "seq 30000 | split -l 1 -a 4", "30000")
}

func TestMemoryOfABigFile(t *testing.T) {
	h := privateHost(t)
	failsWithLess(h, bootsWithItsMemory(h, "head -c 90M /dev/urandom > big", "1"))
}

func TestMemoryOfInodes(t *testing.T) {
	h := privateHost(t)
	failsWithLess(h, bootsWithItsMemory(h, "seq 30000 | xargs touch", "30000"))
}

func TestTruncatedArchive(t *testing.T) {
	h := privateHost(t)
	h.serve("mknetd")
	h.pack("-- busybox echo the command ran")
	h.do("truncate -s -100K child.cpio")
	h.startWith("256")
	h.waitForFailure("is truncated")

	// The marks of a whole archive must not vouch for the next one.
	h.pack("-- busybox echo the command ran")
	h.do("head -c 1M /dev/urandom > big && mknetd child initrd --no-modules --append --add big=/big >> child.cpio")
	h.startWith("256")
	h.wait(0, "the command ran")
	h.do("truncate -s -100K child.cpio")
	h.startWith("256")
	h.waitForFailure("is truncated")
}

const machineProbe = `#!/bin/busybox sh
echo "limits $(ulimit -Sn) $(ulimit -Hn) $(ulimit -l) $(cat /proc/sys/fs/file-max)"
grep cgroup /proc/mounts
echo "depth $(cat /sys/module/virtio_blk/parameters/queue_depth)"
echo "from a file: $(cd /sys/class/net && echo dummy*)"
cat /sys/module/ipvtap/initstate /sys/module/ipvlan/initstate | xargs echo ipvtap:
stat -c 'data %u:%g %a %Y' /run/data
bwrap --unshare-user --bind / / /usr/bin/busybox echo in a sandbox`

// The console is the one of Cloud Hypervisor.
func TestMachineOfACommand(t *testing.T) {
	h := privateHost(t)
	h.serve("mknetd")
	h.write("probe", machineProbe)
	h.do("mkdir -m 700 data && chown 999:998 data && touch -d @1000000000 data")
	// Renamed copies play modules from outside the tree. ipvtap needs ipvlan and tap of the tree.
	h.do("mkdir built && for file in $(find " + h.kernel + `/ -name 'dummy.ko*' -o -name 'ipvtap.ko*'); do
cp $file built/my-${file##*/}; done`)
	h.pack("--module virtio_blk --module built/my-ipvtap.* --add data=/run/data --add $(command -v bwrap) -- ./probe")
	h.do("mknetd child initrd --no-modules --append --module built/my-dummy.* >> child.cpio")
	run := h.edit(h.page().run, "console=ttyS0",
		"console=hvc0 no_timer_check virtio-blk.queue_depth=17 dummy.numdummies=2")
	h.start(h.edit(run, "-serial stdio", "-device virtio-serial-pci -chardev stdio,id=hvc -device virtconsole,chardev=hvc"))
	h.wait(0, "limits 1024 524288 8192 1048576", "/sys/fs/cgroup cgroup2", "depth 17",
		"data 999:998 700 1000000000", "in a sandbox", "from a file: dummy0 dummy1", "ipvtap: live live")
}

const imageProbe = `#!/bin/busybox sh
cd /
echo $(cat etc/old etc/kept etc/new etc/link opt/a/b/link usr/lib/old usr/lib/sub/new srv/new opt/a/b/new run/new tmp/new)
echo "libraries: $(find usr -name 'libc.so*' | wc -l), dash: $(head -c 4 bin/dash | tail -c 3)"
touch tmp/more run/more && echo scratch is writable
touch etc/more
grep -c nameserver etc/resolv.conf
echo "cgroups: $(grep -c cgroup /proc/mounts)"
[ $PPID != 1 ] || [ $(readlink /proc/1/exe) != /bin/busybox ] || poweroff`

// addToImage makes root.img, and returns flags that add files to it in each possible way.
func addToImage(h *host) (flags string) {
	h.t.Helper()
	h.write("probe", imageProbe)
	h.do("mkdir links && ln -s new links/link")
	h.write("root/etc/inittab", "::once:/probe")
	h.do(`mkdir -p root/{bin,dev,proc,run,sbin,srv,sys,tmp,usr/lib} lib/sub srv && ln -s /usr/lib root/lib &&
` + netlab.CopyBusybox("root") + ` && ln -s /bin/busybox root/sbin/init && ln -s nowhere root/etc/link &&
echo image | tee root/etc/{old,kept} root/usr/lib/old && echo added | tee new lib/sub/new srv/new && ` + packImage)
	flags = "--module virtio_blk --module ext4 --add probe=/probe --add lib=/lib --add srv=/srv --add /bin/dash"
	for _, target := range strings.Fields("/etc/old /etc/new /etc/link /opt/a/b/ /run/ /tmp/") {
		flags += " --add new=" + target
	}
	return flags + " --add srv=/opt/c --add links=/opt/a/b --add links=/opt/c/d"
}

// imageBoot returns the page's command that boots root.img.
func (h *host) imageBoot() string {
	return h.edit(h.page().boot, "{cmdline}", "no_timer_check {cmdline}") + "\nboot"
}

func TestAddedFilesInAnImage(t *testing.T) {
	h := privateHost(t)
	h.serve("mknetd")
	flags := addToImage(h)
	boot := h.imageBoot()
	writable := h.edit(h.edit(boot, ",readonly=on", ""), " ro ", " rw ")
	for _, c := range []struct{ arguments, boot, want string }{
		{"--append -- /probe", boot, "cgroups: 1"},
		{"", boot, "cgroups: 0"},
		{"--append -- /probe", writable, "take no new files"},
	} {
		h.pack(flags + " " + c.arguments)
		h.start(c.boot)
		h.wait(0, "added image added added added image added added added added added", "libraries: 0, dash: ELF",
			"scratch is writable", "etc/more: Read-only file system\r\n1", c.want)
	}
	h.do(`mkdir after && debugfs -R 'rdump / after' root.img &&
diff -r --no-dereference -x lost+found root after`)
}

func TestAddedFileOverADirectory(t *testing.T) {
	h := privateHost(t)
	h.serve("mknetd")
	addToImage(h)
	h.pack("--module virtio_blk --module ext4 --add new=/usr/lib --append -- /bin/busybox echo the command ran")
	h.start(h.imageBoot())
	h.waitForFailure(`add "/usr/lib" to the root file system`)
}
