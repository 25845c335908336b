package tun

import (
	"os"

	"golang.org/x/sys/unix"
)

// None returns a queue without a device, for a session that carries only a job. It has no packet to read, and each
// write fails, so the pump counts a packet of the peer as dropped.
func None() (*Queue, error) {
	fd, err := unix.Socket(unix.AF_UNIX, unix.SOCK_DGRAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("socket", err)
	}
	return wrap(os.NewFile(uintptr(fd), "no queue"), "none", false)
}
