package kerf

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"syscall"

	"mknet/tests/lab/model"
	"mknet/tests/lab/process"
)

// image is the result of `kerf load`.
type image struct {
	cmdline string
	initrd  string
	root    string // the directory that kerf has packed into daxfs; may be empty
}

// kerf's words for a root on daxfs, and those for the overlay that plays it.
const (
	daxfsRoot   = "rootfstype=daxfs rootflags=phys=0x100000000,size=67108864"
	overlayRoot = "rootfstype=overlay rootflags=lowerdir=/.dax/image,upperdir=/.dax/upper,workdir=/.dax/work"
)

// bootScript unpacks the initramfs and becomes its init. It removes the modules and the console's node, because
// both would reach the machine's own kernel. In a PID namespace, reboot(2) only ends that namespace.
const bootScript = `[ $$ = 1 ]
mount -n --make-rprivate /
mount -n -t tmpfs -o mode=755 rootfs "$0"
cd "$0"
busybox cpio -id <"$INITRD" 2>/dev/null || echo 'Initramfs unpacking failed'
mkdir -p proc .dax/upper .dax/work
if [ -n "$ROOT" ] && [ -e mknet/modules/*-daxfs.ko ]; then
	cp -a "$ROOT" .dax/image
	mkdir -p .dax/image/proc # or the agent mounts a new one, without the two files below
	CMDLINE=$WITH_OVERLAY
fi
rm -rf mknet/modules dev/console
printf '%s\n' "$CMDLINE" >.cmdline
cat /proc/sys/kernel/random/uuid >.boot_id
mount -n -t proc proc proc
mount -n --bind .cmdline proc/cmdline
mount -n --bind .boot_id proc/sys/kernel/random/boot_id
exec env -i HOME=/ TERM=linux "$(command -v chroot)" . /init`

// boot is one run of a child's kernel.
type boot struct {
	kernel *model.Kernel
	init   *process.Process
	halted chan struct{}
}

// bootLocked starts the loaded image. However it ends, also by a reboot, the instance is then "loaded" again.
func (i *Instance) bootLocked() {
	kernelLog, console := i.consolesLocked()
	if !slices.Contains(strings.Fields(i.image.cmdline), "quiet") {
		fmt.Fprintln(kernelLog, "[    0.000000] Kernel command line:", i.image.cmdline)
	}
	// The model's kernel has a long uptime, which spares the agent its wait on mk2 and mk3.
	b := &boot{kernel: i.host.machine.Boot(uint32(i.ID)), halted: make(chan struct{})}
	lastWords := i.lastWords
	if lastWords == "" && i.image.initrd == "" {
		lastWords = "Kernel panic - not syncing: VFS: Unable to mount root fs on unknown-block(0,0)"
	}
	if lastWords != "" {
		fmt.Fprintln(kernelLog, lastWords)
		b.kernel.Stop()
		return
	}
	var err error
	b.init, err = b.kernel.StartInit(i.image.command(console))
	if err != nil {
		i.host.check(err)
		return
	}
	i.boot = b
	i.setStatusLocked("active")
	go func() {
		defer close(b.halted)
		<-b.init.Done
		defer i.host.lock()()
		if i.status != "failed" {
			i.setStatusLocked("loaded")
		}
	}()
}

func (m image) command(console io.Writer) *exec.Cmd {
	cmd := exec.Command("sh", "-ec", bootScript, Dir+"/root")
	cmd.Env = append(os.Environ(), "INITRD="+m.initrd, "ROOT="+m.root, "CMDLINE="+m.cmdline,
		"WITH_OVERLAY="+strings.Replace(m.cmdline, daxfsRoot, overlayRoot, 1))
	cmd.Stdout = console
	cmd.Stderr = console
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Setsid:     true,
		Cloneflags: syscall.CLONE_NEWPID | syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWUTS,
	}
	return cmd
}

// consolesLocked reads the command line. The kernel writes to each console, and programs write to the last one.
func (i *Instance) consolesLocked() (kernelLog, programs io.Writer) {
	kernelLog = io.Discard
	programs = io.Discard
	parameters, _, _ := strings.Cut(i.image.cmdline, " -- ")
	for word := range strings.FieldsSeq(parameters) {
		switch {
		case word == "console=mktty0":
			kernelLog = i.Console()
			programs = i.Console()
		case strings.HasPrefix(word, "console="):
			programs = io.Discard
		}
	}
	return kernelLog, programs
}

// Console returns the child's end of mktty.
func (i *Instance) Console() io.Writer { return childConsole{i.host.console, i.ID} }

func (b *boot) cutPower() {
	if b != nil {
		b.kernel.Stop()
		b.init.Signal(syscall.SIGKILL)
	}
}

func (i *Instance) lastBoot() *boot {
	defer i.host.lock()()
	return i.boot
}

// Halt stops the child as a crash does, and waits for that.
func (i *Instance) Halt() {
	if b := i.lastBoot(); b != nil {
		b.cutPower()
		<-b.halted
	}
}

// PID returns the host's PID for the agent of the last boot. The instance must have booted.
func (i *Instance) PID() int { return i.lastBoot().init.Process.Pid }
