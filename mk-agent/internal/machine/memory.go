package machine

import (
	"bytes"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/mk-agent/internal/mounts"
)

// MemoryKills returns the number of processes that the kernel has killed because the machine's memory was full. It is 0
// unless this process is the machine's init.
func MemoryKills() uint64 {
	if Role() != mounts.MachineInit {
		return 0
	}
	counters, _ := os.ReadFile("/proc/vmstat") // the agent also works without /proc
	_, value, _ := strings.Cut(string(counters), "\noom_kill ")
	var kills int
	if _, err := fmt.Sscan(value, &kills); err != nil || kills == 0 {
		return 0
	}
	return uint64(max(kills-cgroupKills(), 0))
}

// cgroupKills counts the kills at a container's own limit. Only the kernel's log tells them from the others.
func cgroupKills() int {
	size, err := unix.Klogctl(unix.SYSLOG_ACTION_SIZE_BUFFER, nil)
	if err != nil {
		return 0
	}
	log := make([]byte, size)
	_, _ = unix.Klogctl(unix.SYSLOG_ACTION_READ_ALL, log) // an empty log has no kills
	return bytes.Count(log, []byte("Memory cgroup out of memory: Killed process"))
}

// MemoryBytes returns the memory that the kernel manages.
func MemoryBytes() uint64 {
	var info unix.Sysinfo_t
	_ = unix.Sysinfo(&info)                          // it fails only for a wrong address
	return uint64(info.Totalram) * uint64(info.Unit) //nolint:unconvert // 32 bits on some machines
}
