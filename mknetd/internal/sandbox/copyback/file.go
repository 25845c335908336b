// Package copyback brings a command's files from a layer to the host, and never overwrites what someone else wrote.
// Call it with the rights of the command's user.
package copyback

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/sandbox/fspath"
)

var (
	// ErrConflict means that the host has a version which the command has not seen.
	ErrConflict = errors.New("it has also changed outside")
	// ErrBusy means that a program outside would go on writing to the replaced file. A later call can succeed.
	ErrBusy = errors.New("a program outside has locked it, or has it open for writing")
)

// File is a regular file that exists on the host, and has a copy in the command's overlay.
type File struct {
	Path  string   // resolved
	Host  *os.File // the host's root directory
	Store string   // a private directory of the host that outlasts a kill

	known content        // the last that both sides had
	seen  fspath.Version // of the command's file, when it had that content
}

// Start copies the file into the overlay. Until then, the host's changes would pass for the command's.
func (f *File) Start() (err error) {
	var s unix.Stat_t
	if err := unix.Lstat(f.Path, &s); err != nil {
		return err
	}
	same := []unix.Timespec{s.Atim, s.Mtim}
	if err := unix.UtimesNanoAt(unix.AT_FDCWD, f.Path, same, unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return err
	}
	f.known, err = contentAt(f.Path)
	return err
}

// HasChanged reports cheaply whether Sync may have work. It can miss a write through mmap(2).
func (f *File) HasChanged() bool { return fspath.VersionOf(f.Path) != f.seen }

// Sync replaces the host's file by the command's, if only that has changed. An error leaves both as they are.
func (f *File) Sync() error {
	version := fspath.VersionOf(f.Path)
	if time.Since(time.Unix(version.Changed.Unix())) < fspath.Tick {
		version = fspath.Version{} // the next write could leave the same
	}
	source, err := fspath.Open(unix.AT_FDCWD, f.Path, unix.O_RDONLY|unix.O_NONBLOCK) // a link could lead anywhere
	if errors.Is(err, unix.ENOENT) {
		return errors.New("the command has removed it, and run deletes no file of the host")
	}
	if err != nil {
		return err
	}
	defer source.Close()
	now, err := read(source, io.Discard)
	if err == nil && now != f.known {
		err = f.replace(source, now)
	}
	if err == nil || errors.Is(err, ErrConflict) {
		f.seen = version
	}
	return err
}

func (f *File) replace(source *os.File, now content) error {
	dir, err := fspath.Open(int(f.Host.Fd()), "."+filepath.Dir(f.Path), unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return ErrConflict
	}
	defer dir.Close()
	target := filepath.Join(fspath.Of(dir), filepath.Base(f.Path))
	if hosts, _ := contentAt(target); hosts == now { // check reports an error
		f.known = now
		return nil
	}
	if err := check(target, f.known); err != nil {
		return err
	}
	spare, err := f.newSpare(dir)
	if err != nil {
		return err
	}
	written, err := writeCopy(source, spare)
	if err != nil {
		return errors.Join(err, os.Remove(spare))
	}
	return f.swap(spare, target, written)
}

// newSpare makes an empty file from which a rename can reach dir. It lies in the Store if that is on the same mount.
func (f *File) newSpare(dir *os.File) (string, error) {
	name := fmt.Sprintf("/%.200s.mknet-%s", filepath.Base(f.Path), rand.Text()[:8])
	beside := fspath.Of(dir) + name
	if err := unix.Mknod(beside, unix.S_IFREG|0o600, 0); err != nil {
		return "", err
	}
	inStore := fspath.Of(f.Host) + f.Store + name
	if err := os.Rename(beside, inStore); err != nil {
		return beside, nil
	}
	return inStore, nil
}

// swap puts spare in the place of target. No rename can depend on a file's content. So swap exchanges the two, looks at
// what it has taken away, and puts that back if someone has written meanwhile.
func (f *File) swap(spare, target string, written content) error {
	if err := check(target, f.known); err != nil {
		return errors.Join(err, os.Remove(spare))
	}
	exchange := func() error { return unix.Renameat2(unix.AT_FDCWD, spare, unix.AT_FDCWD, target, unix.RENAME_EXCHANGE) }
	err := exchange()
	if errors.Is(err, unix.EINVAL) { // NFS and eCryptfs have no exchange
		err = unix.Rename(spare, target)
		if err == nil {
			f.known = written
			return nil
		}
	}
	if err != nil {
		return errors.Join(err, os.Remove(spare))
	}
	cause := checkDisplaced(spare, f.known)
	if cause == nil {
		f.known = written
		return os.Remove(spare)
	}
	if err := exchange(); err != nil || checkDisplaced(spare, written) != nil {
		return fmt.Errorf("%w, and a third version has the name %q", ErrConflict, filepath.Base(spare))
	}
	return errors.Join(cause, os.Remove(spare))
}

// checkDisplaced checks twice, because an open(2) may have found the file just before it lost its name.
func checkDisplaced(path string, want content) error {
	if err := check(path, want); err != nil {
		return err
	}
	time.Sleep(fspath.Tick)
	return check(path, want)
}

// check returns nil if a file has the wanted content, and no writer or lock.
func check(path string, want content) error {
	file, err := openRegular(path)
	if err != nil {
		return ErrConflict
	}
	defer file.Close()
	fd := file.Fd()
	_, leaseErr := unix.FcntlInt(fd, unix.F_SETLEASE, unix.F_RDLCK) // the kernel refuses it if the file has a writer
	_, _ = unix.FcntlInt(fd, unix.F_SETLEASE, unix.F_UNLCK)         // it fails if there is no lease
	lockErr := unix.Flock(int(fd), unix.LOCK_SH|unix.LOCK_NB)
	_ = unix.Flock(int(fd), unix.LOCK_UN) // it cannot fail
	if got, err := read(file, io.Discard); err != nil || got != want {
		return ErrConflict
	}
	if errors.Is(leaseErr, unix.EAGAIN) || errors.Is(lockErr, unix.EAGAIN) {
		return ErrBusy
	}
	return nil
}
