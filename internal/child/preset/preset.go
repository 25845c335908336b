// Package preset has the choices of `mknetd run --child`: the kernel, QEMU's command, and the servers beside it.
package preset

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"mknet/internal/child/childboot"
	"mknet/internal/child/launchers"
	"mknet/internal/linux/hostvsock"
	"mknet/internal/linux/kvm"
)

// Marks for the files of `child run --kernel`.
const (
	KernelMark = "{kernel}"
	InitrdMark = "{initrd}"
)

// Kernel parameters that shorten the boot.
const (
	// lateCryptoTests skips the self-tests of the built-in algorithms, which take an emulator up to 3 s. The kernel
	// still tests the modules that a job loads, and ignores the parameter with fips=1 (alg_test, crypto/testmgr.c).
	lateCryptoTests = "cryptomgr.notests " + childboot.KeyCryptoTests + "=1"
	// smallBounceBuffer has 8 MiB in place of 64, which the kernel clears and the host must then provide. Only an
	// added device with 32-bit DMA uses it.
	smallBounceBuffer = "swiotlb=4096"
)

// Launcher is QEMU's command, with the marks of `child run --strict`.
type Launcher struct {
	Args  []string
	NoKVM error // why the child is emulated; nil with KVM

	Resources Resources // with the defaults filled in
}

// QEMU returns the command for this host's programs and devices, or an error for each missing one. Call it as root.
func QEMU(wanted Resources) (Launcher, error) {
	p, err := hostPlatform()
	if err != nil {
		return Launcher{}, err
	}
	program, programErr := p.findQEMU()
	vsock, vsockErr := vsockOptions()
	noKVM := kvm.Check()
	r := wanted.withDefaults(noKVM == nil)
	if err := errors.Join(programErr, vsockErr, r.check()); err != nil {
		return Launcher{}, err
	}
	return Launcher{Args: p.command(program, noKVM == nil, r, vsock), NoKVM: noKVM, Resources: r}, nil
}

func (p platform) command(program qemuProgram, hasKVM bool, r Resources, vsock []string) []string {
	cpus := emulatedCPUs(program.emulatedCPU, r.CPUs)
	if hasKVM {
		cpus = []string{"-accel", "kvm", "-cpu", "max", "-smp", fmt.Sprint(r.CPUs)}
	}
	size := fmt.Sprintf("%dM", r.MemoryMiB)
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
	cmdline := strings.Join([]string{
		p.cmdline, lateCryptoTests, smallBounceBuffer,
		"quiet panic=-1 root=host rootfstype=virtiofs rw", launchers.CmdlineMark,
	}, " ")
	boot := []string{"-kernel", KernelMark, "-initrd", InitrdMark, "-append", cmdline}
	return slices.Concat([]string{program.path}, cpus, machine, vsock, boot)
}

// emulatedCPUs returns the options for CPUs without KVM.
//
// QEMU leaves out the guest's memory barriers unless several CPUs can run at once (CF_PARALLEL). But virtiofsd shares
// the memory too. Without barriers the guest can miss a reply, and then gets no more interrupts for that queue.
func emulatedCPUs(model string, count int) []string {
	if count == 1 {
		// Room for a second CPU turns the barriers on.
		return []string{"-accel", "tcg", "-cpu", model, "-smp", "1,maxcpus=2"}
	}
	return []string{
		// With a thread for each CPU, QEMU 7.2 can run code that the kernel has just patched out ("Oops: int3").
		"-accel", "tcg,thread=single", "-cpu", model, "-smp", fmt.Sprint(count),
		// One thread has no barriers. Without event indexes, the next reply makes up for a lost interrupt.
		"-global", "virtio-device.event_idx=off",
	}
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
