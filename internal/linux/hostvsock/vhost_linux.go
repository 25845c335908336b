// Package hostvsock tells what the host's vsock offers to a child kernel: the device that carries its
// link, and the listeners that it could dial beside that link. The package opens no vsock socket.
package hostvsock

import (
	"fmt"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
)

const vhostDevice = "/dev/vhost-vsock"

// OpenVhost returns the descriptor of a new vsock device for a VMM. Close it. The device stays in
// the network namespace of the thread that opened it (vhost_vsock_dev_open, drivers/vhost/vsock.c).
func OpenVhost() (fd int, err error) {
	fd, err = unix.Open(vhostDevice, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return -1, fmt.Errorf("open %s: %w\n  -> modprobe vhost_vsock", vhostDevice, err)
	}
	return fd, nil
}

// CheckVhost returns an error with the cure if this host has no vhost_vsock. Most hosts load the
// module at this call.
func CheckVhost() error {
	fd, err := OpenVhost()
	if err != nil {
		return err
	}
	return unix.Close(fd)
}

// CanBePrivate reports whether a child on vhost_vsock can be cut off from the host's listeners. Call
// CheckVhost first, because the kernel shows that only once the modules are loaded.
func CanBePrivate() bool { return netns.HasVsockModes() }
