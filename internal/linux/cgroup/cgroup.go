// Package cgroup reads the limits that cgroup v2 puts on this process, as in a container.
package cgroup

import (
	"math"
	"os"
	"path"
	"strconv"
	"strings"
)

// MemoryLimit returns the lowest memory.max of this process's cgroup and those above it, in bytes.
func MemoryLimit() uint64 {
	limit := uint64(math.MaxUint64)
	groups, _ := os.ReadFile("/proc/self/cgroup") // without it, the root is ours
	_, dir, _ := strings.Cut(string(groups), "0::")
	for dir = path.Clean("/" + strings.TrimSpace(dir)); ; dir = path.Dir(dir) {
		text, _ := os.ReadFile(path.Join("/sys/fs/cgroup", dir, "memory.max")) // missing, or "max", without a limit
		if bytes, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 64); err == nil {
			limit = min(limit, bytes)
		}
		if dir == "/" {
			return limit
		}
	}
}
