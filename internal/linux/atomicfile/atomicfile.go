// Package atomicfile replaces files, so that readers see the old content or the new one.
//
// It does not use google/renameio, because that always syncs, which would slow each ADD. renameio also has no
// place for a crash point, and chooses the temporary name, by which we find the leftovers of killed writers.
package atomicfile

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Write replaces the file at path. The file is whole after a power failure too, but it may be the old one
// unless you call SyncDir. A path must have only one writer at a time.
func Write(path string, data []byte, mode fs.FileMode) error {
	// One name, so that a killed writer leaves at most one file.
	temp := filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".mknet-new")
	err := retryInterrupted(func() error { return unix.Unlink(temp) })
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return pathError("create", temp, err)
	}
	return Replacement{
		Dir:  unix.AT_FDCWD,
		Name: path,
		Temp: temp,
		Mode: mode,
		Sync: true,
	}.Write(data)
}

// Replacement says how to replace a file. A symbolic link at Name is replaced, not followed.
type Replacement struct {
	Dir  int // descriptor of the directory to which the names are relative, or unix.AT_FDCWD
	Name string
	Temp string // name of the unfinished file; it must not exist
	Mode fs.FileMode
	Sync bool // the content reaches the disk before the rename

	BeforeRename func() // optional; for a crash point
}

// Write replaces the file. After an error, the old file is unchanged and the unfinished one is gone.
func (r Replacement) Write(data []byte) (err error) {
	const flags = unix.O_WRONLY | unix.O_CREAT | unix.O_EXCL | unix.O_NOFOLLOW | unix.O_CLOEXEC
	var fd int
	err = retryInterrupted(func() (err error) {
		fd, err = unix.Openat(r.Dir, r.Temp, flags, uint32(r.Mode.Perm()))
		return err
	})
	if err != nil {
		return pathError("create", r.Temp, err)
	}
	defer func() {
		if err != nil {
			removeErr := retryInterrupted(func() error { return unix.Unlinkat(r.Dir, r.Temp, 0) })
			err = errors.Join(err, pathError("remove", r.Temp, removeErr))
		}
	}()
	f := os.NewFile(uintptr(fd), r.Temp)
	if err := errors.Join(r.fill(f, data), f.Close()); err != nil {
		return err
	}
	if r.BeforeRename != nil {
		r.BeforeRename()
	}
	err = retryInterrupted(func() error { return unix.Renameat(r.Dir, r.Temp, r.Dir, r.Name) })
	return pathError("replace", r.Name, err)
}

func (r Replacement) fill(f *os.File, data []byte) error {
	if _, err := f.Write(data); err != nil {
		return err
	}
	// The umask must not lock other readers out. A private file needs no chmod, which a confined shim may not call.
	if r.Mode&0o077 != 0 {
		if err := f.Chmod(r.Mode); err != nil {
			return err
		}
	}
	if !r.Sync {
		return nil
	}
	return f.Sync()
}

// SyncDir writes the names in a directory to disk.
func SyncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	err = dir.Sync()
	if errors.Is(err, unix.EINVAL) || errors.Is(err, unix.ENOTSUP) {
		err = nil // the file system has nothing to sync, for example ramfs in an initramfs
	}
	return errors.Join(err, dir.Close())
}

// retryInterrupted repeats a call after EINTR, as package os does. On FUSE and CIFS, any signal can cause that error.
func retryInterrupted(call func() error) error {
	for {
		err := call()
		if !errors.Is(err, unix.EINTR) {
			return err
		}
	}
}

func pathError(op, path string, err error) error {
	if err == nil {
		return nil
	}
	return &fs.PathError{
		Op:   op,
		Path: path,
		Err:  err,
	}
}
