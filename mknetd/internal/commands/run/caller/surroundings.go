package caller

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"mknet/internal/sandbox"
	"mknet/internal/text/lazyre"
)

// openFilesOfChildren asks a child, because Go has raised the limit of this process.
func openFilesOfChildren() uint64 {
	out, _ := exec.Command("/bin/sh", "-c", "ulimit -n").Output()
	limit, _ := strconv.ParseUint(strings.TrimSpace(string(out)), 10, 64) // 0 after any error
	return limit
}

func personality() uintptr {
	const onlyRead = 0xffffffff // personality(2)
	persona, _ := unix.RawSyscallNoError(unix.SYS_PERSONALITY, onlyRead, 0, 0)
	return persona
}

// surroundingsOf takes from the kernel what a user may not choose freely.
func surroundingsOf(user procfs.Proc, h handover) (*sandbox.Surroundings, error) {
	stat, err := user.Stat()
	if err != nil {
		return nil, err
	}
	limits, err := limitsOf(user.PID)
	if err != nil {
		return nil, err
	}
	if files, ok := limits[unix.RLIMIT_NOFILE]; ok && h.OpenFiles != 0 {
		files.Cur = min(h.OpenFiles, files.Max)
		limits[unix.RLIMIT_NOFILE] = files
	}
	return &sandbox.Surroundings{
		Limits:      limits,
		Nice:        stat.Nice,
		Personality: h.Personality,
	}, nil
}

// limitRow matches a row of /proc/PID/limits, which has the resources in the order of their numbers.
var limitRow = lazyre.New(`(?m)^Max .*? (\d+|unlimited) +(\d+|unlimited)`)

// limitsOf does not call prlimit(2). That needs CAP_SYS_RESOURCE, which root lacks in many containers.
func limitsOf(pid int) (map[int]unix.Rlimit, error) {
	value := func(text string) uint64 {
		if number, err := strconv.ParseUint(text, 10, 64); err == nil {
			return number
		}
		return unix.RLIM_INFINITY
	}
	table, err := os.ReadFile(fmt.Sprintf("/proc/%d/limits", pid))
	limits := map[int]unix.Rlimit{}
	for resource, row := range limitRow().FindAllStringSubmatch(string(table), -1) {
		limits[resource] = unix.Rlimit{Cur: value(row[1]), Max: value(row[2])}
	}
	return limits, err
}

// rejoinCgroup undoes pam_systemd, which can move sudo out of the caller's service and its limits.
func rejoinCgroup(user procfs.Proc) {
	self, err := procfs.Self()
	group := unifiedCgroup(user)
	if err != nil || group == "" || group == unifiedCgroup(self) {
		return
	}
	mounts, _ := self.MountInfo() // without a mount, nothing has moved us
	for _, m := range mounts {
		if m.FSType == "cgroup2" && m.Root == "/" {
			_ = os.WriteFile(filepath.Join(m.MountPoint, group, "cgroup.procs"), []byte("0"), 0) // the command runs in either
			return
		}
	}
}

// unifiedCgroup returns a process's path in cgroup v2, or "" if that is not in our cgroup namespace.
func unifiedCgroup(p procfs.Proc) string {
	groups, _ := p.Cgroups() // a kernel may have none
	for _, g := range groups {
		if g.HierarchyID == 0 && !strings.HasPrefix(g.Path, "/..") {
			return g.Path
		}
	}
	return ""
}
