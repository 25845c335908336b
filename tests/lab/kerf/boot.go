package kerf

import (
	"bytes"
	"cmp"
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
	initrd  []byte
	root    string // the directory that kerf has packed into daxfs; may be empty
}

// kerf's words for a root on daxfs, and those for the overlay that plays it.
const (
	daxfsRoot   = "rootfstype=daxfs rootflags=phys=0x100000000,size=67108864"
	overlayRoot = "rootfstype=overlay rootflags=lowerdir=/.dax/image,upperdir=/.dax/upper,workdir=/.dax/work"
)

// kerfInit is kerf's own init in each root. A script plays it, and needs /bin/busybox in that root.
const kerfInit = "/.kerf-init"

// bootScript unpacks the initramfs and becomes its init. If that file is missing, it mounts the root instead, as the
// kernel does. It removes the modules and the console's node, because both would reach the machine's own kernel.
// In a PID namespace, reboot(2) only ends that namespace.
const bootScript = `[ $$ = 1 ]
mount -n --make-rprivate /
mount -n -t tmpfs -o mode=755 rootfs "$0"
cd "$0"
busybox cpio -id 2>/dev/null || true
exec </dev/null
mkdir -p proc .dax/upper .dax/work
if [ -n "$ROOT" ] && { $HAS_DAXFS || [ -e mknet/modules/*-daxfs.ko ]; }; then
	cp -a "$ROOT" .dax/image
	mkdir -p .dax/image/proc # or the agent mounts a new one, without the two files below
	printf '#!/bin/busybox sh\nexec %s\n' "$ENTRYPOINT" >.dax/image` + kerfInit + `
	chmod +x .dax/image` + kerfInit + `
	CMDLINE=$WITH_OVERLAY
fi
rm -rf mknet/modules dev/console
init=$RDINIT
if [ ! -e ".$init" ] && [ ! -L ".$init" ]; then
	[ -d .dax/image ] && $HAS_DAXFS || exec echo 'Kernel panic - not syncing: VFS: Unable to mount root fs'
	cd .dax/image
	init=$INIT
fi
printf '%s\n' "$CMDLINE" >.cmdline
cat /proc/sys/kernel/random/uuid >.boot_id
mount -n -t proc proc proc
mount -n --bind .cmdline proc/cmdline
mount -n --bind .boot_id proc/sys/kernel/random/boot_id
exec env -i HOME=/ TERM=linux "$(command -v chroot)" . "$init"`

// boot is one run of a child's kernel.
type boot struct {
	kernel *model.Kernel
	init   *process.Process
	halted chan struct{}
}

// bootLocked starts the loaded image, with another command line if there is one. However the boot ends, also by a
// reboot, the instance is then "loaded" again.
func (i *Instance) bootLocked(cmdline string) {
	i.cmdline = cmp.Or(cmdline, i.image.cmdline)
	kernelLog, console := i.consolesLocked()
	if !slices.Contains(strings.Fields(i.cmdline), "quiet") {
		fmt.Fprintln(kernelLog, "[    0.000000] Kernel command line:", i.cmdline)
	}
	machine := i.host.machine
	if !i.hasRing { // the host cannot reach a kernel on another machine
		machine = model.New(i.host.t, i.host.Release.vsock())
	}
	// The model's kernel has a long uptime, which spares the agent its wait on mk2 and mk3.
	b := &boot{kernel: machine.Boot(uint32(i.ID)), halted: make(chan struct{})}
	if i.lastWords != "" {
		fmt.Fprintln(kernelLog, i.lastWords)
		b.kernel.Stop()
		return
	}
	var err error
	b.init, err = b.kernel.StartInit(i.initLocked(console))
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
		i.resetNetworkLocked()
		if i.status != "failed" {
			i.setStatusLocked("loaded")
		}
	}()
}

// initLocked prepares the first process.
func (i *Instance) initLocked(console io.Writer) *exec.Cmd {
	args := []string{"sh", "-ec", bootScript, Dir + "/root"}
	var namespaces uintptr = syscall.CLONE_NEWPID | syscall.CLONE_NEWNS | syscall.CLONE_NEWUTS
	if i.network != nil {
		args = append([]string{"nsenter", "--net=" + i.network.Path()}, args...)
	} else {
		namespaces |= syscall.CLONE_NEWNET
	}
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Env = append(os.Environ(),
		"ROOT="+i.image.root,
		"CMDLINE="+i.cmdline,
		"WITH_OVERLAY="+strings.Replace(i.cmdline, daxfsRoot, overlayRoot, 1),
		"RDINIT="+cmp.Or(i.parameterLocked("rdinit"), "/init"),
		"INIT="+cmp.Or(i.parameterLocked("init"), "/sbin/init"),
		"ENTRYPOINT="+i.parameterLocked("kerf.entrypoint"),
		fmt.Sprint("HAS_DAXFS=", i.host.hasDaxfs),
	)
	cmd.Stdin = bytes.NewReader(i.image.initrd)
	cmd.Stdout = console
	cmd.Stderr = console
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Cloneflags: namespaces}
	return cmd
}

// parametersLocked returns the kernel's own words. Those behind "--" belong to init.
func (i *Instance) parametersLocked() []string {
	parameters, _, _ := strings.Cut(" "+i.cmdline+" ", " -- ")
	return strings.Fields(strings.ReplaceAll(parameters, `"`, ""))
}

// parameterLocked returns the last value of a parameter.
func (i *Instance) parameterLocked(key string) string {
	for _, word := range slices.Backward(i.parametersLocked()) {
		if value, ok := strings.CutPrefix(word, key+"="); ok {
			return value
		}
	}
	return ""
}

// consolesLocked reads the command line. The kernel writes to each console, and programs write to the last one.
func (i *Instance) consolesLocked() (kernelLog, programs io.Writer) {
	kernelLog = io.Discard
	programs = io.Discard
	name := i.host.Release.Console()
	if i.hasRing && slices.Contains(i.parametersLocked(), "console="+name) {
		kernelLog = i.Console()
	}
	if i.parameterLocked("console") == name {
		programs = kernelLog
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
