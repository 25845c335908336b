// Package kerf turns netlab's private host into a host of Multikernel Linux, for mknet's unchanged programs.
// It plays the kernel's calls (kernel.go), its device trees (trees.go), mk_vnet (vnet.go) and /dev/mktty (mktty.go).
// A child is the user's initramfs in namespaces of its own (boot.go). Its agent and its shim run on package model.
// kerf is a mock (verbs.go), or the real one if MKNET_KERF names a checkout of the test's release (real.go).
//
//	func TestMain(m *testing.M) { kerf.Play(); netlab.Main(m) }
//
//	h := kerf.New(t, node.New(t), kerf.Since(t, kerf.MK5))
//	web := h.Create(t, "web")
//	h.Command("child", "run", "web", "--kerf", "--", "--kernel="+h.Kernel, "--initrd="+h.Initrd)
//
// mknetd itself is not on the model, so run no command of it that opens AF_VSOCK.
// tests/slow/multikernel/README.md names the source of each trait.
package kerf

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/model"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// Dir is the working directory of all commands. Dir/images/NAME is the root of the image NAME.
const Dir = "/run/kerf-lab"

// ClaimsDir has the locks of `child run --kerf`, which stay until a real host reboots.
const ClaimsDir = "/run/mknet-kerf"

const binDir = Dir + "/bin"

// Host is a host of Multikernel Linux. A private host can be only one at a time.
type Host struct {
	Release Release
	Kernel  string        // a file for --kernel
	Initrd  string        // an initramfs with busybox and sh, and without a command
	Model   *model.Kernel // the host's end of the transport

	t       *testing.T
	machine *model.Machine
	console *mktty
	kexec   sync.Mutex // the kernel's one lock for load, start and unload

	mu           sync.Mutex // guards also the fields of all instances
	instances    []*Instance
	transactions int
	networks     int // namespaces so far
	lacksVnet    bool
	hasDaxfs     bool // built in
}

// hostScript makes the host's files. The mock gets its umask in a variable, because package suite resets it.
// mknetd prefers the mk-shim beside itself, and `child initrd` finds the modules
// of a release also in the working directory. Without /sys/class/misc, mknetd does not look at the machine's vsock.
const hostScript = `set -e
cd "$0"
release=$(uname -r)
mkdir -p bin mock real root images "$release" dev/pts dev/shm fs/bpf fs/cgroup fs/multikernel/instances
mkdir fs/multikernel/overlays
touch fs/multikernel/device_tree fs/multikernel/overlays/new
mount -n --bind fs/multikernel fs/multikernel
echo kernel >"vmlinuz-$release"
ln -s "vmlinuz-$release" vmlinuz
printf '%s.ko\n' tun mk_transport >"$release/modules.builtin"
for role in mock/kerf bin/modprobe bin/mk-shim; do ln -s "$1" $role; done
printf '#!/bin/sh\nexport UMASK=$(umask)\nexec %s/mock/kerf "$@"\n' "$0" >bin/kerf
chmod +x bin/kerf
touch bin/mknetd dev/mktty
mount -n --bind "$2" bin/mknetd
ln -s "$3" real/
ln -s "$4" "$5" bin/
find /dev -maxdepth 1 -regextype egrep -regex '/dev/(null|zero|full|u?random|tty|ptmx|kmsg|fuse|fd|std.*|net)' \
	-exec cp -a -t dev {} +
for kept in /dev/pts /dev/shm /sys/fs/bpf /sys/fs/cgroup; do mount -n --rbind $kept ".${kept#/sys}"; done
mount -n --rbind dev /dev
mount -n --rbind fs /sys/fs
mount -n -t tmpfs none /sys/class/misc
busybox=$(command -v busybox)
bin/mknetd child initrd --add "$busybox=/bin/busybox" --add "$busybox=/bin/sh" >any.cpio`

// New makes a host with this release of kerf and its kernel, until the end of the test.
func New(t *testing.T, n *node.Node, release Release) *Host {
	t.Helper()
	suite.Root(t)
	suite.Needs(t, "busybox")
	self, err := os.Executable()
	netlab.Must(t, err)
	h := &Host{
		Release: release,
		Kernel:  Dir + "/vmlinuz",
		Initrd:  Dir + "/any.cpio",
		t:       t,
		machine: model.New(t, release.vsock()),
	}
	h.Model = h.machine.Boot(0)

	netlab.Must(t, os.Mkdir(Dir, 0o755))
	netlab.Must(t, unix.Mount("tmpfs", Dir, "tmpfs", 0, "mode=755"))
	t.Cleanup(func() {
		netlab.Must(t, unix.Unmount(Dir, unix.MNT_DETACH))
		netlab.Must(t, os.Remove(Dir))
		netlab.Must(t, os.RemoveAll(ClaimsDir))
		netlab.Must(t, os.RemoveAll(filepath.Dir(RecordsDir)))
	})
	netlab.Shell(t, hostScript, Dir, self, n.Daemon, n.Shim, n.Agent, n.Programs.CNI)
	t.Cleanup(func() {
		for _, dir := range []string{"/dev", "/sys/fs", "/sys/class/misc"} {
			netlab.Must(t, unix.Unmount(dir, unix.MNT_DETACH))
		}
	})
	h.console = mountMktty(t, func(id int) bool { return h.byID(id) != nil })
	t.Cleanup(func() {
		for _, i := range h.all() {
			i.Halt()
			unlock := h.lock()
			i.removeNetworkLocked()
			unlock()
		}
	})
	if release == checkoutRelease(t) {
		h.installRealKerf()
	}
	h.serve()
	return h
}

// Command prepares mknetd with these arguments.
func (h *Host) Command(args ...string) *exec.Cmd { return command(binDir+"/mknetd", args...) }

// Shell prepares a script that finds kerf and mknet's programs in its PATH.
func (h *Host) Shell(script string) *exec.Cmd { return command("sh", "-ec", script) }

func command(path string, args ...string) *exec.Cmd {
	cmd := exec.Command(path, args...)
	cmd.Dir = Dir
	cmd.Env = append(cmd.Environ(), "PATH="+binDir+":"+os.Getenv("PATH"))
	return cmd
}

// BuildInDaxfs makes the children's kernel one that can mount an image without an initramfs.
func (h *Host) BuildInDaxfs() {
	defer h.lock()()
	h.hasDaxfs = true
}

// RemoveMktty makes the kernel one without that driver.
func (h *Host) RemoveMktty() {
	netlab.Must(h.t, unix.Unmount(mkttyPath, unix.MNT_DETACH))
	netlab.Must(h.t, os.Remove(mkttyPath))
}

func (h *Host) lock() (unlock func()) {
	h.mu.Lock()
	return h.mu.Unlock
}

func (h *Host) all() []*Instance {
	defer h.lock()()
	return slices.Clone(h.instances)
}

// Instance returns the instance with this name, or nil.
func (h *Host) Instance(name string) *Instance {
	for _, i := range h.all() {
		if i.Name == name {
			return i
		}
	}
	return nil
}

func (h *Host) byID(id int) *Instance {
	for _, i := range h.all() {
		if i.ID == id {
			return i
		}
	}
	return nil
}

// check reports a failure of the stand-in itself, from any goroutine.
func (h *Host) check(err error) {
	if err != nil {
		h.t.Errorf("the stand-in for kerf: %v", err)
	}
}
