package preset

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// Program returns the path of a program such as mk-shim. It prefers the one beside this program, which
// is of the same release.
func Program(name string) (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", fmt.Errorf("find %s: %w", name, err)
	}
	for _, candidate := range []string{filepath.Join(filepath.Dir(self), name), name} {
		if path, err := exec.LookPath(candidate); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is neither beside %s nor in PATH: install all of mknet", name, self)
}
