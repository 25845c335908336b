// Package preset has the choices of `mknetd run --child`: the kernel, QEMU's command, and the servers beside it.
package preset

import (
	"errors"
	"fmt"
	"runtime"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/child/launchers"
	"mknet/mknetd/internal/kernel/hostvsock"
)

// Marks for the files of `child run --kernel`.
const (
	KernelMark = "{kernel}"
	InitrdMark = "{initrd}"
)

const (
	// The child takes its memory only when it uses it, but never gives it back.
	maxMemoryMiB = 4096
	// Each further CPU makes the boot longer.
	maxCPUs = 8
)

// Launcher is QEMU's command, with the marks of `child run --strict`.
type Launcher struct {
	Args  []string
	NoKVM error // why the child is emulated; nil with KVM
}

// QEMU returns the command for this host's programs and devices, or an error for each missing one. Call it as root.
func QEMU() (Launcher, error) {
	p, err := hostPlatform()
	if err != nil {
		return Launcher{}, err
	}
	program, programErr := p.findQEMU()
	vsock, vsockErr := vsockOptions()
	if err := errors.Join(programErr, vsockErr); err != nil {
		return Launcher{}, err
	}
	noKVM := CheckKVM()
	return Launcher{Args: p.command(program, noKVM == nil, vsock), NoKVM: noKVM}, nil
}

func (p platform) command(program qemuProgram, hasKVM bool, vsock []string) []string {
	cpus := []string{"-accel", "tcg", "-cpu", program.emulatedCPU, "-smp", "1"} // emulated CPUs wait for each other
	if hasKVM {
		cpus = []string{"-accel", "kvm", "-cpu", "max", "-smp", fmt.Sprint(min(runtime.NumCPU(), maxCPUs))}
	}
	size := fmt.Sprintf("%dM", memoryMiB())
	machine := []string{
		"-object", "memory-backend-memfd,id=memory,share=on,size=" + size,
		"-machine", p.machine + ",memory-backend=memory",
		"-nodefaults", "-no-user-config", "-no-reboot", "-display", "none", "-serial", "stdio",
		"-chardev", "socket,id=files,path=" + FilesMark, "-device", "vhost-user-fs-pci,chardev=files,tag=host",
		"-chardev", "socket,id=writable,path=" + WritableMark, "-device", "vhost-user-fs-pci,chardev=writable,tag=writable",
	}
	if p.needsRAMSize {
		machine = append(machine, "-m", size)
	}
	cmdline := p.cmdline + " quiet panic=-1 root=host rootfstype=virtiofs rw " + launchers.CmdlineMark
	boot := []string{"-kernel", KernelMark, "-initrd", InitrdMark, "-append", cmdline}
	return slices.Concat([]string{program.path}, cpus, machine, vsock, boot)
}

// vsockOptions prefers a device by which the child reaches no listener of the host.
func vsockOptions() ([]string, error) {
	hasVhost := hostvsock.CheckVhost() == nil
	_, err := VsockServer()
	if hasVhost && (hostvsock.CanBePrivate() || err != nil) {
		return []string{"-device", "vhost-vsock-pci,guest-cid=" + launchers.CIDMark}, nil
	}
	return []string{"-chardev", "socket,id=vsock,path=" + VsockMark, "-device", "vhost-user-vsock-pci,chardev=vsock"}, err
}

// memoryMiB leaves at least half of the memory to the host.
func memoryMiB() uint64 {
	var info unix.Sysinfo_t
	_ = unix.Sysinfo(&info) // it fails only for a wrong address
	return min(info.Totalram*uint64(info.Unit)>>20/2, maxMemoryMiB)
}
