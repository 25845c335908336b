// Package kvm tells whether QEMU can run an ordinary kernel with KVM on this host.
package kvm

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Device is the path of KVM's device file.
const Device = "/dev/kvm"

// From include/uapi/linux/kvm.h.
const (
	kvmCreateVM        = 0xae01
	kvmCheckExtension  = 0xae03
	kvmCapARMVMIPASize = 165
)

// Check returns the reason why this host must emulate its children, or nil.
func Check() error {
	if err := checkDevice(Device); err != nil {
		return err
	}
	if runtime.GOARCH != "amd64" {
		return nil
	}
	cpuinfo, err := os.ReadFile("/proc/cpuinfo")
	if err != nil {
		return nil // /proc may hide that file, and the device works
	}
	return checkX86Flags(string(cpuinfo))
}

// checkX86Flags demands hardware virtualization. Without it, the device belongs to PVM, which some clouds provide.
// PVM needs a special guest kernel, and runs any other far more slowly than QEMU's emulation does.
func checkX86Flags(cpuinfo string) error {
	words := strings.Fields(cpuinfo)
	if slices.Contains(words, "vmx") || slices.Contains(words, "svm") {
		return nil
	}
	return fmt.Errorf("%s is of no use, because the CPU has neither vmx nor svm", Device)
}

// checkDevice creates an empty virtual machine, because the device also opens if another hypervisor holds the CPU, or
// if /dev/null masks it.
func checkDevice(device string) error {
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
