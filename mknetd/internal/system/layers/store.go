// Package layers keeps the private files of strict jobs on disk, and names the changes among them.
//
// A job holds a lock on its directory. So each directory without a lock is a leftover, and mknetd removes it.
package layers

import (
	"errors"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// Dir returns the directory that has those of all jobs.
func Dir(stateDir string) string { return filepath.Join(stateDir, "layers") }

// Make returns a new directory below Dir. It is in use until the caller closes it, or ends.
func Make(stateDir string) (*os.File, error) {
	if err := os.MkdirAll(Dir(stateDir), 0o700); err != nil {
		return nil, err
	}
	for {
		path, err := os.MkdirTemp(Dir(stateDir), "")
		if err != nil {
			return nil, err
		}
		dir, err := lock(path, unix.LOCK_EX)
		if !errors.Is(err, os.ErrNotExist) { // else Sweep has been faster
			return dir, err
		}
	}
}

// Sweep removes the directories of jobs that were killed.
func Sweep(stateDir string) {
	entries, _ := os.ReadDir(Dir(stateDir)) // the first strict job makes it
	for _, e := range entries {
		dir, err := lock(filepath.Join(Dir(stateDir), e.Name()), unix.LOCK_EX|unix.LOCK_NB)
		if err == nil {
			_ = os.RemoveAll(dir.Name()) // the next sweep tries again
			dir.Close()
		}
	}
}

func lock(path string, how int) (*os.File, error) {
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	err = unix.Flock(int(dir.Fd()), how)
	if err == nil {
		_, err = os.Lstat(path)
	}
	if err != nil {
		dir.Close()
		return nil, err
	}
	return dir, nil
}
