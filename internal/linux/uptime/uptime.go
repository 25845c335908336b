// Package uptime reads the two parts of an endpoint.Moment. A change of the wall clock affects neither.
package uptime

import (
	"fmt"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/procsys"
)

var bootID atomic.Pointer[string]

// BootID returns an ID that changes with each reboot.
func BootID() (string, error) {
	if id := bootID.Load(); id != nil {
		return *id, nil
	}
	id, err := procsys.Read("kernel/random/boot_id")
	if err != nil {
		return "", fmt.Errorf("boot ID: %w", err)
	}
	bootID.Store(&id)
	return id, nil
}

// SinceBoot reads CLOCK_BOOTTIME, which also counts while the machine sleeps.
func SinceBoot() time.Duration {
	var now unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_BOOTTIME, &now) // fails only for an unknown clock
	return time.Duration(now.Nano())
}
