package sandbox

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

// copyToHost keeps the files that the command has made in a mirror, such as /run/user/UID.
func (m *mirror) copyToHost(user *syscall.Credential) error {
	var errs []error
	for _, e := range m.entries {
		if e.inner != nil {
			errs = append(errs, e.inner.copyToHost(user))
		}
	}
	own := descriptor(m.own)
	if onlyRootWrites(pathAt(own, ".")) {
		return errors.Join(errs...)
	}
	entries, err := os.ReadDir(pathAt(own, "."))
	errs = append(errs, err)
	var made []string
	for _, e := range entries {
		var s unix.Stat_t
		if isMountPoint(own, e.Name()) || unix.Lstat(pathAt(own, e.Name()), &s) != nil || s.Uid != user.Uid {
			continue
		}
		hasData := removeSockets(pathAt(own, e.Name()))
		path := filepath.Join(m.path, e.Name())
		switch {
		case m.view.hides(path) && hasData:
			errs = append(errs, fmt.Errorf("the command's files in %q are lost, because that place belongs to a hidden service", path))
		case !m.view.hides(path) && e.Type() != fs.ModeSocket:
			made = append(made, e.Name())
		}
	}
	const namesPerCall = 256 // far below the limit of execve(2)
	for names := range slices.Chunk(made, namesPerCall) {
		args := slices.Concat([]string{"--"}, names, []string{pathAt(firstExtra, "")})
		if err := copyAs(user, m.path, m.host, args...); err != nil {
			errs = append(errs, fmt.Errorf("some new files of the command in %s are lost: %w", m.path, err))
		}
	}
	return errors.Join(errs...)
}

// removeSockets cleans a file or directory, because a dead socket must not replace a living one of
// the host. It reports whether it has seen a file that is not empty.
func removeSockets(top string) (hasData bool) {
	_ = filepath.Walk(top, func(path string, info fs.FileInfo, err error) error { // cp reports the same errors
		switch {
		case err != nil:
			return err
		case info.Mode().Type() == fs.ModeSocket:
			return os.Remove(path)
		case info.Mode().IsRegular() && info.Size() > 0:
			hasData = true
		}
		return nil
	})
	return hasData
}

// copyAs leaves the work to a process of the user, who controls both sides. cp gets target as descriptor 3.
func copyAs(user *syscall.Credential, workingDir string, target *os.File, args ...string) error {
	cp := exec.Command("/bin/cp", append([]string{"-a", "--remove-destination"}, args...)...)
	cp.Dir = workingDir
	cp.ExtraFiles = []*os.File{target}
	cp.SysProcAttr = &syscall.SysProcAttr{Credential: user}
	if said, err := cp.CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %.300q", err, bytes.TrimSpace(said))
	}
	return nil
}
