package sandbox

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/copyback"
	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/plan"
)

// saveTime lets a program complete its save before the file is copied.
const saveTime = 50 * time.Millisecond

// keptFile is a file of --allow-write in an overlay. It has its own goroutine, so that a large one delays no guard.
type keptFile struct {
	copyback.File
	mu     sync.Mutex
	events chan struct{}
}

func (k *keptFile) wake() {
	select {
	case k.events <- struct{}{}:
	default: // one waits already
	}
}

// keep begins to copy a file back, or tells of an event beside it. A missing path waits for the end.
func (f *files) keep(r *row) error {
	if r.kept != nil {
		r.kept.wake()
		return nil
	}
	if f.facts.Files[r.Path].Type == plan.Missing {
		return nil
	}
	r.kept = &keptFile{
		File:   copyback.File{Path: r.Path, Host: f.host, Store: f.store.Path},
		events: make(chan struct{}, 1),
	}
	err := f.asUser(r.kept.Start)
	go f.followFile(r.kept) // only now, because it compares with what Start has read
	return err
}

// followFile copies a file after each change, until this process ends.
func (f *files) followFile(k *keptFile) {
	const restFactor = 3 // keeps a large file from using up a CPU
	for range k.events {
		time.Sleep(saveTime)
		k.mu.Lock()
		began := time.Now()
		if k.HasChanged() {
			err := f.asUser(k.Sync) // the last copy reports the error
			if err == nil && k.HasChanged() {
				k.wake()
			}
		}
		k.mu.Unlock()
		time.Sleep(restFactor * time.Since(began))
	}
}

// copyBack brings the last state of a row to the host. All processes of the command must have ended.
func (f *files) copyBack(r *row) error {
	if r.kept == nil {
		return f.copyNew(r.Path)
	}
	r.kept.mu.Lock() // for good
	return f.asUser(r.kept.Finish)
}

// copyNew copies a path that was missing at the start. It appears on the host at once, and whole.
func (f *files) copyNew(path string) error {
	source, err := openPath(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer source.Close()
	if info, err := source.Stat(); err != nil || !info.IsDir() && !info.Mode().IsRegular() {
		return errors.New("it is neither a file nor a directory") // a link would open its target to the next command
	}
	dir, name := filepath.Split(path)
	if err := f.asUser(func() error { return os.MkdirAll(f.onHost(dir), 0o700) }); err != nil {
		return errors.Unwrap(err)
	}
	target, err := fspath.Open(descriptor(f.host), "."+dir, unix.O_PATH|unix.O_DIRECTORY)
	if err != nil {
		return err
	}
	defer target.Close()
	staged, err := stage(&f.command.User, dir, []string{name}, target)
	return f.asUser(func() error {
		defer fspath.RemoveAll(staged)
		if err != nil {
			return err
		}
		return copyback.Merge(filepath.Join(staged, name), filepath.Join(fspath.Of(target), name))
	})
}

// stage copies some entries of dir into a new directory in target, and returns that.
func stage(user *syscall.Credential, dir string, names []string, target *os.File) (staged string, _ error) {
	err := asUser(user, func() (err error) {
		staged, err = os.MkdirTemp(fspath.Of(target), ".mknet-")
		return errors.Unwrap(err)
	})
	if err != nil {
		return "", err
	}
	return staged, copyAs(user, dir, names, target, filepath.Base(staged))
}

// copyAs copies some entries of dir to a directory below target. It leaves the work to a process of the user, who
// controls both sides.
func copyAs(user *syscall.Credential, dir string, names []string, target *os.File, below string) (err error) {
	const namesPerCall = 256 // far below the limit of execve(2)
	for some := range slices.Chunk(names, namesPerCall) {
		args := slices.Concat([]string{"-a", "--"}, some, []string{pathAt(firstExtra, below)})
		cp := exec.Command("/bin/cp", args...)
		cp.Dir = dir
		cp.ExtraFiles = []*os.File{target}
		cp.SysProcAttr = &syscall.SysProcAttr{Credential: user, Setsid: true}
		if said, cpErr := cp.CombinedOutput(); cpErr != nil {
			err = fmt.Errorf("%w: %.300q", cpErr, bytes.TrimSpace(said))
		}
	}
	return err
}
