package sandbox

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// keptPath is a path of --allow-write in a layer that no mount can serve: a file, which programs replace by
// rename(2), or a path that does not exist yet. So its changes are copied to the host.
type keptPath struct {
	path  string
	host  *os.File // of its layer
	rest  string   // the path below that
	isNew bool

	mu     sync.Mutex
	seen   version
	copied prefix // of the last copy
}

// prefix identifies the beginning of a file.
type prefix struct {
	bytes int64
	sum   []byte
}

// keep takes the files in a layer out of the command's mounts.
func (h *home) keep(c *Command, t trees) error {
	for _, path := range slices.Concat(c.Strict.Writable, c.Strict.Missing) {
		info, err := os.Lstat(path)
		k := &keptPath{path: path, isNew: err != nil}
		for _, l := range h.layers {
			if l.host != nil && within(path, l.dir) && (k.host == nil || len(l.dir) > len(path)-len(k.rest)) {
				k.host = l.host
				k.rest = strings.TrimPrefix(path, l.dir+"/")
			}
		}
		switch {
		case k.isNew && k.host == nil:
			return errMissing(path)
		case k.isNew:
			h.kept = append(h.kept, k)
		case k.host != nil && info.Mode().IsRegular() && !isMountPoint(unix.AT_FDCWD, path):
			h.kept = append(h.kept, k)
			t[path].Close()
			delete(t, path)
		}
	}
	return nil
}

// start notes the present text, and follows the command's changes until this process ends.
func (k *keptPath) start(user *syscall.Credential) error {
	if k.isNew {
		return nil
	}
	// This copies the file into the layer. Until then the host's changes would pass for the command's.
	file, err := openRegular(unix.AT_FDCWD, k.path, os.O_WRONLY)
	if err != nil {
		return fmt.Errorf("--allow-write %q: %w", k.path, err)
	}
	file.Close()
	_ = asUser(user, func() error { return k.copyChange(true) }) // the last copy reports the error
	go func() {
		const pauseFactor = 9 // keeps a large file from using up a CPU
		for pause := followPeriod; ; {
			time.Sleep(pause)
			began := time.Now()
			_ = asUser(user, func() error { return k.copyChange(false) }) // the same
			pause = max(followPeriod, pauseFactor*time.Since(began))
		}
	}()
	return nil
}

// copyChange writes in place, so the host's file keeps its links. It only appends if the command has, so two jobs can
// share a log.
func (k *keptPath) copyChange(onlyNote bool) error {
	k.mu.Lock()
	defer k.mu.Unlock()
	now := versionOf(k.path)
	if now == k.seen {
		return nil
	}
	source, err := openRegular(unix.AT_FDCWD, k.path, os.O_RDONLY)
	if err != nil {
		return err
	}
	defer source.Close()
	sum := sha256.New()
	length, _ := io.CopyN(sum, source, k.copied.bytes) // a shorter file has another sum
	appends := bytes.Equal(sum.Sum(nil), k.copied.sum)
	var more int64
	switch {
	case onlyNote:
		more, err = io.Copy(sum, source)
	case appends && length == now.size: // only its times have changed
	case appends && length > 0:
		more, err = k.write(source, sum, os.O_APPEND)
	default:
		sum.Reset()
		length = 0
		more, err = k.write(io.NewSectionReader(source, 0, now.size), sum, 0)
	}
	if err != nil {
		k.copied = prefix{}
		return err
	}
	k.seen = now
	k.copied = prefix{length + more, sum.Sum(nil)}
	return nil
}

func (k *keptPath) write(source io.Reader, sum hash.Hash, flag int) (int64, error) {
	target, err := openRegular(descriptor(k.host), k.rest, os.O_WRONLY|flag)
	if err != nil {
		return 0, err
	}
	n, err := io.Copy(target, io.TeeReader(source, sum))
	if err == nil && flag != os.O_APPEND {
		err = target.Truncate(n)
	}
	return n, errors.Join(err, target.Close())
}

// openRegular follows no symbolic link, which could lead to a hidden file.
func openRegular(dir int, path string, flag int) (*os.File, error) {
	how := unix.OpenHow{Flags: uint64(flag | unix.O_NONBLOCK | unix.O_CLOEXEC), Resolve: unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(dir, path, &how)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), path)
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		file.Close()
		return nil, errors.New("it is no regular file any more")
	}
	return file, nil
}

func (k *keptPath) finish(user *syscall.Credential) (err error) {
	if k.isNew {
		err = k.copyNew(user)
	} else {
		err = asUser(user, func() error { return k.copyChange(false) })
	}
	if err != nil {
		return fmt.Errorf("the command's changes to %q are lost: %w", k.path, err)
	}
	return nil
}

func (k *keptPath) copyNew(user *syscall.Credential) error {
	source, err := openPath(k.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer source.Close()
	if info, err := source.Stat(); err != nil || !info.IsDir() && !info.Mode().IsRegular() {
		return errors.New("it is neither a file nor a directory") // a link would open its target to the next command
	}
	err = asUser(user, func() error { return os.MkdirAll(pathAt(descriptor(k.host), filepath.Dir(k.rest)), 0o700) })
	if err != nil {
		return err
	}
	return copyAs(user, "/", k.host, "-T", "--", k.path, pathAt(firstExtra, k.rest))
}
