// Package twokernel boots virtual machines without KVM, and connects them by vsock.
// scripts/demo runs its story on them, and the package's tests the commands of docs/child-kernels.md.
package twokernel

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"time"

	"mknet/tests/lab/process"
)

// bootLimit is long enough for a machine that is sixty times slower than one with a boot time
// of 15 s.
const bootLimit = 15 * time.Minute

// Machine describes a virtual machine.
type Machine struct {
	Images string // folder with the files from image.sh
	// OwnClock makes the clock count instructions. Then a busy host breaks no time limit in the
	// machine, but the emulation is slower.
	OwnClock  bool
	MemoryMiB int    // 0 is 640
	CPU       string // for QEMU's -cpu; empty is "max"
}

// Boot starts the machine, and returns its shell and kernel name.
// vsock is the Unix socket of the machine's vsock device. If it is empty, the machine has only loopback.
// The console goes to the file log.
func (m Machine) Boot(vsock, log string) (shell *process.Shell, kernel string, err error) {
	memory := fmt.Sprintf("%dM", cmp.Or(m.MemoryMiB, 640))
	qemu := exec.Command("qemu-system-x86_64",
		"-accel", "tcg,thread=single", "-cpu", cmp.Or(m.CPU, "max"), "-m", memory,
		"-M", "pc,usb=off,vmport=off,memory-backend=memory", "-object", "memory-backend-memfd,id=memory,share=on,size="+memory,
		"-nodefaults", "-no-user-config", "-display", "none", "-no-reboot",
		"-chardev", "file,id=console,append=on,path="+log, "-serial", "chardev:console", "-serial", "stdio",
		"-kernel", m.Images+"/vmlinuz", "-initrd", m.Images+"/initramfs",
		// Without full preemption the vsock driver may wait for a busy program.
		"-append", "console=ttyS0 quiet panic=-1 mitigations=off nokaslr no_timer_check audit=0 preempt=full nowatchdog")
	if vsock != "" {
		qemu.Args = append(qemu.Args,
			"-chardev", "socket,id=vsock,path="+vsock, "-device", "vhost-user-vsock-pci,chardev=vsock")
	}
	if m.OwnClock {
		qemu.Args = append(qemu.Args, "-icount", "shift=1,sleep=on")
	}
	shell, err = process.StartShell(log, qemu)
	if err != nil {
		return nil, "", err
	}
	kernel, _, err = shell.Answer(bootLimit)
	if err != nil {
		shell.Kill()
		console, _ := os.ReadFile(log)
		return nil, "", fmt.Errorf("the machine does not boot: %w\n%s", err, console)
	}
	return shell, kernel, nil
}
