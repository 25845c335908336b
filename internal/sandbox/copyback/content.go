package copyback

import (
	"crypto/sha256"
	"errors"
	"hash"
	"io"
	"io/fs"
	"maps"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// text identifies the bytes of a file. Times would not do: a rename changes one, and a user can set the other.
type text struct {
	size int64
	sum  [sha256.Size]byte
}

// digest is a writer that identifies the bytes that it has got.
type digest struct {
	hash hash.Hash
	size int64
}

func newDigest() *digest { return &digest{hash: sha256.New()} }

func (d *digest) Write(p []byte) (int, error) {
	d.size += int64(len(p))
	return d.hash.Write(p)
}

func (d *digest) text() text { return text{d.size, [sha256.Size]byte(d.hash.Sum(nil))} }

// content is a version of a file.
type content struct {
	text
	mode fs.FileMode
}

var errNotRegular = errors.New("it is no regular file any more")

func openRegular(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
}

func contentAt(path string) (content, error) {
	file, err := openRegular(path)
	if err != nil {
		return content{}, err
	}
	defer file.Close()
	return read(file, io.Discard)
}

// read returns the content of a regular file, and writes its bytes to w.
func read(file *os.File, w io.Writer) (content, error) {
	info, err := file.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return content{}, errNotRegular
	}
	d := newDigest()
	_, err = io.Copy(io.MultiWriter(d, w), io.NewSectionReader(file, 0, info.Size()))
	return content{d.text(), info.Mode().Perm()}, withoutPath(err)
}

// readBeginning returns the digest of the first bytes of a file.
func readBeginning(file *os.File, size int64) (*digest, error) {
	d := newDigest()
	_, err := io.Copy(d, io.NewSectionReader(file, 0, size))
	return d, withoutPath(err)
}

func endsWithNewline(file *os.File, size int64) bool {
	last := make([]byte, 1)
	_, err := file.ReadAt(last, size-1)
	return err == nil && last[0] == '\n'
}

// withoutPath returns the cause of an error, because its path in /proc means nothing to the user.
func withoutPath(err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		return pathErr.Err
	}
	return err
}

// attributes are the properties of a file that its owner can set.
type attributes struct {
	mode     fs.FileMode
	group    uint32
	modified time.Time
	extended map[string]string // such as an ACL
}

func attributesOf(file *os.File) attributes {
	fd := int(file.Fd())
	var s unix.Stat_t
	_ = unix.Fstat(fd, &s) // the caller has just read the file
	a := attributes{mode: fs.FileMode(s.Mode).Perm(), group: s.Gid, extended: map[string]string{}}
	a.modified = time.Unix(s.Mtim.Unix())
	buffer := make([]byte, 64<<10)           // XATTR_SIZE_MAX
	length, _ := unix.Flistxattr(fd, buffer) // a file system may have none
	for name := range strings.SplitSeq(string(buffer[:max(length, 0)]), "\x00") {
		if size, err := unix.Fgetxattr(fd, name, buffer); err == nil {
			a.extended[name] = string(buffer[:size])
		}
	}
	return a
}

func (a attributes) equal(b attributes) bool {
	return a.mode == b.mode && a.group == b.group && a.modified.Equal(b.modified) && maps.Equal(a.extended, b.extended)
}

// withDefaultsOf returns a, with those attributes of a new file that no program has chosen: its group, and a mode from
// one of the usual umasks. So a save by rename changes neither on the host.
func (a attributes) withDefaultsOf(created attributes) attributes {
	a.group = created.group
	if created.mode == 0o644 || created.mode == 0o664 {
		a.mode = created.mode
	}
	return a
}

// applyChanges gives a file those attributes that differ from before, except the time. It removes none, because a
// program that saves by rename drops them without meaning to.
func (a attributes) applyChanges(path string, before attributes) error {
	if a.group != before.group {
		_ = os.Chown(path, -1, int(a.group)) // the user may not be in that group
	}
	for name, value := range a.extended {
		if old, existed := before.extended[name]; !existed || old != value {
			_ = unix.Setxattr(path, name, []byte(value), 0) // the user may not set each one
		}
	}
	if a.mode == before.mode {
		return nil
	}
	return withoutPath(os.Chmod(path, a.mode))
}
