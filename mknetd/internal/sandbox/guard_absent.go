package sandbox

import (
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// danger says in a warning what a new file could do.
type danger string

const (
	readByGit     danger = "could make git start programs"
	startedByRoot danger = "could pass for a program of mknet"
)

// absence guards a file that does not exist. No mount can cover it, so it is renamed if it appears.
type absence struct {
	path    string // resolved
	danger  danger
	warning string
}

func (a *absence) moveAside() {
	path, found := firstObstacle(a.path)
	if found {
		a.warning = moveAside(path, a.danger)
	}
}

// moveAside renames a dangerous file of the command. It returns a warning.
func moveAside(path string, why danger) string {
	name := filepath.Base(path)
	aside := name + ".refused-" + rand.Text()[:8]
	outcome := fmt.Sprintf("It is now %q; if it is yours, rename it back", aside)
	if err := renameIn(filepath.Dir(path), name, aside); err != nil {
		outcome = fmt.Sprintf("Remove it, because run cannot (%v)", err)
	}
	return fmt.Sprintf("%q is new, and %s. %s", path, why, outcome)
}

func renameIn(dirPath, from, to string) error {
	dir, err := openPath(dirPath)
	if err != nil {
		return err
	}
	defer dir.Close()
	return unix.Renameat(descriptor(dir), from, descriptor(dir), to)
}

// firstObstacle returns the path if it exists, or a symbolic link on the way to it.
func firstObstacle(path string) (_ string, found bool) {
	handle, err := openPath(path)
	if errors.Is(err, unix.ELOOP) {
		return firstObstacle(filepath.Dir(path))
	}
	if err != nil {
		return "", false
	}
	handle.Close()
	return path, true
}
