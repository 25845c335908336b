package netlab

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

const (
	kvmDevice   = "/dev/kvm"
	kvmCreateVM = 0xae01 // linux/kvm.h
)

// HasKVM reports whether QEMU may use KVM. With KVM=no in the environment, it must emulate on each machine.
func HasKVM() bool {
	device, err := os.OpenFile(kvmDevice, os.O_RDWR, 0)
	if err != nil {
		return false
	}
	defer device.Close()
	vm, err := unix.IoctlRetInt(int(device.Fd()), kvmCreateVM) // it fails if another hypervisor holds the CPU
	if err != nil {
		return false
	}
	defer unix.Close(vm)
	return os.Getenv("KVM") != "no"
}

// HideKVM makes each QEMU of the private host emulate.
func HideKVM() error {
	if unix.Access(kvmDevice, unix.F_OK) != nil {
		return nil
	}
	if err := unix.Mount(kvmDevice, kvmDevice, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount %s: %w", kvmDevice, err)
	}
	if err := unix.Mount("", kvmDevice, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_NODEV, ""); err != nil {
		return fmt.Errorf("hide %s: %w", kvmDevice, err)
	}
	return nil
}
