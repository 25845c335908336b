package netlab

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/kvm"
)

// HasKVM reports whether QEMU may use KVM. With KVM=no in the environment, it must emulate on each machine.
func HasKVM() bool { return os.Getenv("KVM") != "no" && kvm.Check() == nil }

// HideKVM makes each QEMU of the private host emulate.
func HideKVM() error {
	if unix.Access(kvm.Device, unix.F_OK) != nil {
		return nil
	}
	if err := unix.Mount(kvm.Device, kvm.Device, "", unix.MS_BIND, ""); err != nil {
		return fmt.Errorf("mount %s: %w", kvm.Device, err)
	}
	if err := unix.Mount("", kvm.Device, "", unix.MS_REMOUNT|unix.MS_BIND|unix.MS_NODEV, ""); err != nil {
		return fmt.Errorf("hide %s: %w", kvm.Device, err)
	}
	return nil
}
