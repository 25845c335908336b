package child

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"mknet/internal/child/launchers"
)

// jail keeps private files in the root directory of a jailed Firecracker, because the jailer closes
// inherited descriptors and mounts no /proc. That directory belongs to the jailed user, who may be
// hostile. So we hold it open, follow no link in it, and write only files that we have just made.
type jail struct {
	launchers.Jail
	root  int      // descriptor of the directory
	names []string // of our files
}

// openJail makes the jail's directories, if the user has not. Close the jail when done.
func openJail(options launchers.Jail) (*jail, error) {
	program, err := filepath.EvalSymlinks(options.ExecFile)
	if err != nil {
		return nil, fmt.Errorf("the jailer's --exec-file: %w", err)
	}
	path := options.Base
	dir, err := unix.Open(path, unix.O_PATH|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("the jailer's --chroot-base-dir %s: %w", path, err)
	}
	for _, name := range []string{filepath.Base(program), options.ID, "root"} {
		path = filepath.Join(path, name)
		parent := dir
		dir, err = ensureDirectory(parent, name)
		_ = unix.Close(parent) // nothing was written through it
		if err != nil {
			return nil, fmt.Errorf("the jail's directory %s, which must not be a symbolic link: %w", path, err)
		}
	}
	return &jail{Jail: options, root: dir}, nil
}

func ensureDirectory(parent int, name string) (fd int, err error) {
	if err := unix.Mkdirat(parent, name, 0o755); err != nil && !errors.Is(err, unix.EEXIST) {
		return -1, err
	}
	return unix.Openat(parent, name, unix.O_PATH|unix.O_DIRECTORY|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0)
}

// add returns the path at which the jailed user, and no other, can read the text.
func (j *jail) add(text string) (string, error) {
	name := "mknet-" + rand.Text()
	// With O_EXCL, the kernel follows no symbolic link.
	fd, err := unix.Openat(j.root, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, 0o400)
	if err != nil {
		return "", fmt.Errorf("make a file in the jail: %w", err)
	}
	j.names = append(j.names, name)
	file := os.NewFile(uintptr(fd), name)
	_, err = file.WriteString(text)
	return "/" + name, errors.Join(err, file.Chown(j.UID, j.GID), file.Close())
}

// close removes our files. The rest of the jail is the user's.
func (j *jail) close() {
	for _, name := range j.names {
		_ = unix.Unlinkat(j.root, name, 0) // the jailed user may have removed it, and its token is void now
	}
	_ = unix.Close(j.root) // nothing was written through it
}
