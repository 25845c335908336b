// Package nldump repeats netlink dumps. The kernel interrupts a dump if its objects change meanwhile
// (NLM_F_DUMP_INTR), and on a busy machine they often do.
package nldump

import (
	"errors"

	"github.com/vishvananda/netlink"
)

const attempts = 20

// Retry calls dump again while the kernel interrupts it, up to a limit. Use it for every list.
func Retry[T any](dump func() (T, error)) (T, error) {
	for attempt := 1; ; attempt++ {
		v, err := dump()
		if attempt == attempts || !errors.Is(err, netlink.ErrDumpInterrupted) {
			return v, err
		}
	}
}
