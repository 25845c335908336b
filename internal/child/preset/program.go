package preset

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// Program returns the path of a program such as mk-shim. It prefers the one beside this program, which
// is of the same release. It looks in dirs after PATH.
func Program(name string, dirs ...string) (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", fmt.Errorf("find %s: %w", name, err)
	}
	candidates := []string{filepath.Join(filepath.Dir(self), name), name}
	for _, dir := range dirs {
		candidates = append(candidates, filepath.Join(dir, name))
	}
	for _, candidate := range candidates {
		if path, err := exec.LookPath(candidate); err == nil {
			return path, nil
		}
	}
	return "", fmt.Errorf("%s is neither beside %s nor in PATH: install all of mknet", name, self)
}
