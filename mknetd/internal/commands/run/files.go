package run

import (
	"errors"
	"io/fs"
	"os"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/commands/run/caller"
)

// opener opens a file that the user has named, with a flag of os.OpenFile.
type opener func(path string, flag int) (*os.File, error)

// openerFor lets an ordinary caller's process open the files. After a typed sudo, root reads, but
// the user writes: an earlier job may have left a symbolic link in place of the report.
func openerFor(who *caller.Caller) opener {
	return func(path string, flag int) (*os.File, error) {
		typedSudo := who.User == nil && bySudo()
		if !typedSudo || !caller.Writes(flag) || caller.IsDescriptor(path) {
			return who.Open(path, flag)
		}
		user, err := findAccount("")
		if err != nil {
			return nil, err
		}
		return caller.OpenAs(user.Credential, path, flag)
	}
}

// OpenFor opens a file as a job would for this caller.
func OpenFor(who *caller.Caller, path string, flag int) (*os.File, error) {
	return openerFor(who)(path, flag)
}

func (open opener) stat(path string) (fs.FileInfo, error) {
	handle, err := open(path, unix.O_PATH)
	if err != nil {
		return nil, err
	}
	defer handle.Close()
	return handle.Stat()
}

// leadsTo reports whether a path names an open file. That is not known for the caller's
// descriptors, or if the user may not search the path.
func (open opener) leadsTo(path string, file *os.File) (same, known bool) {
	opened, err := file.Stat()
	if err != nil || strings.HasPrefix(path, "/dev/fd/") || strings.HasPrefix(path, "/proc/") {
		return false, false
	}
	named, err := open.stat(path)
	if err != nil {
		return false, errors.Is(err, unix.ENOENT) || errors.Is(err, unix.ENOTDIR) || errors.Is(err, unix.ELOOP)
	}
	return os.SameFile(opened, named), true
}

// standardStream returns nil for other paths. If such a stream goes to a log file, opening it
// again would overwrite that log.
func standardStream(path string) *os.File {
	switch path {
	case "/dev/stdout", "/dev/fd/1":
		return os.Stdout
	case "/dev/stderr", "/dev/fd/2":
		return os.Stderr
	}
	return nil
}
