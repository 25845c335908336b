package session

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/atomicfile"
	"mknet/spec/pump"
)

// maxTokenFileBytes leaves room for a wide encoding and blank lines.
const maxTokenFileBytes = 4096

// TokenFileError says why a token file is unusable. It never contains the token.
type TokenFileError struct {
	Path   string
	Reason string
}

func (e *TokenFileError) Error() string { return fmt.Sprintf("token file %s: %s", e.Path, e.Reason) }

// LoadToken reads a token file: a regular file, mode 0400 or 0600, owned by root, with 32
// raw bytes or 64 hexadecimal digits. The error is fs.ErrNotExist for a missing file, and a
// *TokenFileError for an unusable one.
func LoadToken(path string) (pump.Token, error) {
	// O_NONBLOCK: do not wait if the path is a FIFO.
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		if errors.Is(err, syscall.ELOOP) {
			return pump.Token{}, &TokenFileError{path, "is a symbolic link"}
		}
		return pump.Token{}, fmt.Errorf("token file: %w", err)
	}
	defer func() { _ = f.Close() }() // read only
	info, err := f.Stat()
	if err != nil {
		return pump.Token{}, fmt.Errorf("token file: %w", err)
	}
	if err := checkTokenFile(path, info); err != nil {
		return pump.Token{}, err
	}
	b, err := io.ReadAll(io.LimitReader(f, maxTokenFileBytes+1))
	if err != nil {
		return pump.Token{}, fmt.Errorf("token file: %w", err)
	}
	if len(b) > maxTokenFileBytes {
		return pump.Token{}, &TokenFileError{path, fmt.Sprintf("has more than %d bytes", maxTokenFileBytes)}
	}
	t, err := pump.ParseToken(b)
	if err != nil {
		return pump.Token{}, &TokenFileError{path, err.Error()}
	}
	return t, nil
}

func checkTokenFile(path string, info fs.FileInfo) error {
	st, ok := info.Sys().(*syscall.Stat_t)
	switch perm := info.Mode().Perm(); {
	case !info.Mode().IsRegular():
		return &TokenFileError{path, "is not a regular file"}
	case perm != 0o400 && perm != 0o600 || info.Mode()&(fs.ModeSetuid|fs.ModeSetgid|fs.ModeSticky) != 0:
		return &TokenFileError{path, fmt.Sprintf("has mode %04o, must have 0400 or 0600", perm)}
	case !ok || st.Uid != 0:
		return &TokenFileError{path, "is not owned by root"}
	}
	return nil
}

// NewToken returns a fresh random token.
func NewToken() pump.Token {
	var t pump.Token
	// crypto/rand.Read never fails since Go 1.24: it ends the process instead.
	_, _ = rand.Read(t[:])
	return t
}

// CreateTokenFile writes t to a new file of mode 0400. An existing file stays as it is:
// fs.ErrExist.
func CreateTokenFile(path string, t pump.Token) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL|unix.O_NOFOLLOW|unix.O_CLOEXEC, 0o400)
	if err != nil {
		return fmt.Errorf("token file: %w", err)
	}
	if err := writeAndSync(f, t); err != nil {
		return errors.Join(fmt.Errorf("token file %s: %w", path, err), os.Remove(path))
	}
	return atomicfile.SyncDir(filepath.Dir(path))
}

// ReplaceTokenFile replaces the file at path by one with t, atomically, mode 0600.
func ReplaceTokenFile(path string, t pump.Token) error {
	file := atomicfile.Replacement{
		Dir:  unix.AT_FDCWD,
		Name: path,
		// Random, because a shim and its successor may write at once.
		Temp: filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+"."+rand.Text()[:10]),
		Mode: 0o600,
		Sync: true,
	}
	if err := file.Write(t[:]); err != nil {
		return fmt.Errorf("token file %s: %w", path, err)
	}
	return atomicfile.SyncDir(filepath.Dir(path))
}

func writeAndSync(f *os.File, t pump.Token) error {
	_, err := f.Write(t[:])
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}
