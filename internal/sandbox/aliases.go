package sandbox

import (
	"path/filepath"
	"strings"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/plan"
)

// withAliases adds a row for each other place at which the host's mounts show a hidden path.
func withAliases(hidden []plan.Row, mounts []*procfs.MountInfo) []plan.Row {
	for _, r := range hidden {
		for _, alias := range aliasesOf(r, mounts) {
			other := r
			other.Path = alias
			other.Shown = nil
			hidden = append(hidden, other)
		}
	}
	return hidden
}

// aliasesOf returns the other places of a row's path, or of a part of it. The path need not exist. For users' data
// it skips a mount of a part, and the source of a mount: on some hosts that would hide /usr, which lies in /sysroot.
func aliasesOf(r plan.Row, mounts []*procfs.MountInfo) (aliases []string) {
	path := r.Path
	for _, own := range mounts {
		if !fspath.Within(path, own.MountPoint) || r.IsData && path == own.MountPoint {
			continue
		}
		inSystem := filepath.Join(own.Root, strings.TrimPrefix(path, own.MountPoint))
		for _, m := range mounts {
			alias := m.MountPoint
			same := path
			switch {
			case m.MajorMinorVer != own.MajorMinorVer || m == own:
				continue
			case fspath.Within(inSystem, m.Root):
				alias = filepath.Join(alias, strings.TrimPrefix(inSystem, m.Root))
			case fspath.Within(m.Root, inSystem) && !r.IsData:
				same = filepath.Join(same, strings.TrimPrefix(m.Root, inSystem))
			default:
				continue
			}
			// Another mount may cover either place.
			if fspath.VersionOf(fspath.Nearest(alias)).Inode == fspath.VersionOf(fspath.Nearest(same)).Inode {
				aliases = append(aliases, alias)
			}
		}
	}
	return aliases
}

func inodeIn(s unix.Statx_t) fspath.Inode {
	return fspath.Inode{Device: unix.Mkdev(s.Dev_major, s.Dev_minor), Number: s.Ino}
}
