package link

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/atomicfile"
	"mknet/internal/linux/resolvconf"
	"mknet/spec/endpoint"
)

// ResolvConf is the text of resolv.conf(5) for d.
func ResolvConf(d endpoint.DNS) []byte {
	return []byte("# written by mk-agent\n" + resolvconf.Text(d))
}

// EnsureResolvConf writes d to the file at path and reports whether that changed it. An
// empty d changes nothing. Readers see the old text or the new one, never half of it. Only
// a mounted file must be written in place. A symbolic link is replaced by the file; in a
// read-only folder, its target is written.
func EnsureResolvConf(path string, d endpoint.DNS) (changed bool, err error) {
	if d.IsZero() {
		return false, nil
	}
	text := ResolvConf(d)
	if old, err := os.ReadFile(path); err == nil && bytes.Equal(old, text) {
		return false, nil
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		return false, fmt.Errorf("write resolv.conf: %w", err)
	}
	err = atomicfile.Write(path, text, 0o644)
	// EBUSY: path is a mount point (rename(2)). The other errors: the folder is read-only,
	// but the file may be writable.
	if errors.Is(err, unix.EBUSY) || errors.Is(err, unix.EROFS) || errors.Is(err, fs.ErrPermission) || errors.Is(err, unix.EXDEV) {
		err = writeInPlace(path, text)
	}
	if err != nil {
		return false, fmt.Errorf("write resolv.conf: %w", err)
	}
	return true, nil
}

// writeInPlace truncates after writing, so that the file is never empty. It creates the target
// of a link: read-only images often have one to /run or /tmp.
func writeInPlace(path string, text []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|unix.O_CLOEXEC, 0o644)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err == nil {
		err = f.Truncate(int64(len(text)))
	}
	if err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}
