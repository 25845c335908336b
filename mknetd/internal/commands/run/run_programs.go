package run

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"

	"mknet/mknetd/internal/commands/run/caller"
)

// programNames are mknet's programs, and all others that preset.Program looks for beside mknetd.
var programNames = []string{"mknetd", "mk-shim", "mk-agent", "mk-cni", "vhost-device-vsock"}

// programPaths returns the paths from which root may start a program next. They need not exist.
func programPaths(who *caller.Caller) ([]string, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	paths := []string{self}
	// The user's process is not trusted, so its path counts only if it leads here.
	if target, err := filepath.EvalSymlinks(who.Program); err == nil && target == self {
		paths = append(paths, who.Program)
	}
	for _, name := range programNames {
		paths = append(paths, filepath.Join(filepath.Dir(self), name))
		if found, err := exec.LookPath(name); err == nil {
			paths = append(paths, found)
		}
	}
	slices.Sort(paths)
	return slices.Compact(paths), nil
}
