package enclosure

import (
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// absence guards a file that does not exist. No mount can cover it, so it is renamed if it appears.
type absence struct {
	path    string // resolved
	warning string
}

func (a *absence) enforce() {
	path, found := firstObstacle(a.path)
	if !found {
		return
	}
	name := filepath.Base(path)
	aside := name + ".refused-" + rand.Text()[:8]
	dir, err := openPlace(filepath.Dir(path))
	if err == nil {
		err = unix.Renameat(descriptor(dir), name, descriptor(dir), aside)
		dir.Close()
	}
	outcome := fmt.Sprintf("It is now %q; if it is yours, rename it back", aside)
	if err != nil {
		outcome = fmt.Sprintf("Remove it, because run cannot (%v)", err)
	}
	a.warning = fmt.Sprintf("%q is new, and could make git start programs. %s", path, outcome)
}

// firstObstacle returns the path if it exists, or a symbolic link on the way to it.
func firstObstacle(path string) (_ string, found bool) {
	place, err := openPlace(path)
	if errors.Is(err, unix.ELOOP) {
		return firstObstacle(filepath.Dir(path))
	}
	if err != nil {
		return "", false
	}
	place.Close()
	return path, true
}
