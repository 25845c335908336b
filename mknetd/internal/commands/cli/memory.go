package cli

import (
	"math"
	"os"
	"runtime/debug"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/cgroup"
)

// heedMemoryLimit makes the garbage collector work harder near a memory limit. Go knows
// neither cgroups nor ulimit, and lets the heap grow to twice the live data. GOMEMLIMIT wins.
func heedMemoryLimit() {
	limit := cgroup.MemoryLimit()
	var data unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_DATA, &data) == nil {
		limit = min(limit, data.Cur)
	}
	if limit < math.MaxInt64 && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(int64(limit / 8 * 5)) // the rest is for eBPF maps and fragmentation
	}
}
