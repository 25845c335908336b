package preset

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// KVM is the device that makes a child fast.
const KVM = "/dev/kvm"

// From include/uapi/linux/kvm.h.
const (
	kvmCreateVM        = 0xae01
	kvmCheckExtension  = 0xae03
	kvmCapARMVMIPASize = 165
)

// CheckKVM returns the reason why this host must emulate its children, or nil. It creates an empty virtual machine,
// because the device also opens if another hypervisor holds the CPU, or if /dev/null masks it.
func CheckKVM() error { return checkKVM(KVM) }

func checkKVM(device string) error {
	kvm, err := unix.Open(device, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open %s: %w", device, err)
	}
	defer unix.Close(kvm)
	// On arm64 a machine's type is the width of its addresses, and the default is too wide for some CPUs
	// (Documentation/virt/kvm/api.rst). x86 answers 0, which is its ordinary type.
	machineType, err := ioctl(kvm, kvmCheckExtension, kvmCapARMVMIPASize)
	if err != nil {
		return fmt.Errorf("%s is no KVM device: %w", device, err)
	}
	vm, err := ioctl(kvm, kvmCreateVM, machineType)
	if err != nil {
		return fmt.Errorf("%s creates no virtual machine: %w", device, err)
	}
	return unix.Close(vm)
}

// ioctl passes a number and returns one. It repeats a call that a signal has interrupted.
func ioctl(fd, request, argument int) (int, error) {
	for {
		result, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(fd), uintptr(request), uintptr(argument))
		if errno == 0 {
			return int(result), nil
		}
		if !errors.Is(errno, unix.EINTR) {
			return 0, errno
		}
	}
}
