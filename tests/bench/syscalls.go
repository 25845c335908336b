package main

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

const tracefs = "/sys/kernel/tracing"

// copyingCalls return the number of bytes that they have copied.
var copyingCalls = []uint64{
	unix.SYS_READ, unix.SYS_READV, unix.SYS_RECVFROM, unix.SYS_RECVMSG,
	unix.SYS_WRITE, unix.SYS_WRITEV, unix.SYS_SENDTO, unix.SYS_SENDMSG,
}

// callCounts are system calls, and the bytes that copyingCalls have moved.
type callCounts struct{ calls, bytes float64 }

// countCalls counts the calls of the whole machine while f runs, so it is only for a guest.
// The kernel's Documentation/trace/histogram.rst describes the files.
func countCalls(f func() error) (counts callCounts, err error) {
	if err := unix.Mount("tracefs", tracefs, "tracefs", 0, ""); err != nil {
		return counts, fmt.Errorf("mount tracefs: %w", err)
	}
	defer func() { err = errors.Join(err, unix.Unmount(tracefs, 0)) }()
	const event = tracefs + "/events/raw_syscalls/sys_exit/"
	// Opening with O_TRUNC removes all histograms.
	triggers, err := os.OpenFile(event+"trigger", os.O_WRONLY|os.O_TRUNC, 0)
	if err != nil {
		return counts, err
	}
	defer func() { err = errors.Join(err, triggers.Close(), os.WriteFile(event+"trigger", nil, 0)) }()
	for _, trigger := range []string{"hist:keys=id:vals=ret if ret > 0", "hist:keys=id if ret <= 0"} {
		if _, err := triggers.WriteString(trigger); err != nil {
			return counts, err
		}
	}
	if err := f(); err != nil {
		return counts, err
	}
	text, err := os.ReadFile(event + "hist")
	if err != nil {
		return counts, err
	}
	return sumHistograms(string(text))
}

func sumHistograms(text string) (counts callCounts, err error) {
	for line := range strings.Lines(text) {
		var id uint64
		var hits, returned float64
		// Other lines add nothing, and one histogram lacks the last field.
		_, _ = fmt.Sscanf(line, "{ id: %d } hitcount: %f ret: %f", &id, &hits, &returned)
		counts.calls += hits
		if slices.Contains(copyingCalls, id) {
			counts.bytes += returned
		}
	}
	if counts.calls == 0 {
		return counts, fmt.Errorf("no system call in the histogram %q", text)
	}
	return counts, nil
}
