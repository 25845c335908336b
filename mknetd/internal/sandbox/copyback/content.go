package copyback

import (
	"crypto/sha256"
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

// content identifies a version of a file. Times would not do: a rename changes one, and a user can set the other.
type content struct {
	mode fs.FileMode
	sum  [sha256.Size]byte
}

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
		return content{}, errors.New("it is no regular file any more")
	}
	sum := sha256.New()
	_, err = io.Copy(io.MultiWriter(sum, w), io.NewSectionReader(file, 0, info.Size()))
	return content{info.Mode().Perm(), [sha256.Size]byte(sum.Sum(nil))}, err
}

// writeCopy gives an empty file the bytes, the time and the permissions of source, and syncs it.
func writeCopy(source *os.File, path string) (content, error) {
	target, err := os.OpenFile(path, os.O_WRONLY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return content{}, err
	}
	defer target.Close()
	written, err := read(source, target)
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err // its path means nothing to the user
	}
	var s unix.Stat_t
	if err := errors.Join(err, unix.Fstat(int(source.Fd()), &s)); err != nil {
		return content{}, err
	}
	_ = target.Chown(-1, int(s.Gid)) // the user may not be in that group
	copyAttributes(int(source.Fd()), int(target.Fd()))
	modified := time.Unix(s.Mtim.Unix())
	return written, errors.Join(target.Chmod(written.mode), os.Chtimes(path, time.Time{}, modified), target.Sync())
}

// copyAttributes copies the extended attributes, such as an ACL, as far as the user may set them.
func copyAttributes(source, target int) {
	buffer := make([]byte, 64<<10)               // XATTR_SIZE_MAX
	length, _ := unix.Flistxattr(source, buffer) // a file system may have none
	for name := range strings.SplitSeq(string(buffer[:max(length, 0)]), "\x00") {
		if size, err := unix.Fgetxattr(source, name, buffer); err == nil {
			_ = unix.Fsetxattr(target, name, buffer[:size], 0) // see above
		}
	}
}
