package sandbox

import (
	"fmt"
	"hash/crc32"
	"path/filepath"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/plan"
)

// A child marks its writable paths by read locks on bytes of the host's directories. Such a lock is in no program's
// way, because a directory takes no write lock. And it ends with the sandbox, also after SIGKILL.
const (
	writesHere  = iota // to all of this directory
	writesBelow        // to some path below it
	writesFile         // plus the checksum of a name: to that file in it
)

// sharedPaths returns the files and directories to which both the command and the host can write.
func (f *files) sharedPaths() (paths []string) {
	for _, r := range f.mounts {
		if r.Kind == plan.Writable && r.By == plan.Bind && f.facts.Files[r.Path].Type != plan.Special {
			paths = append(paths, r.Path)
		}
	}
	return paths
}

// warnOfOtherChildren marks the shared paths, and names those that another child has marked too.
func (f *files) warnOfOtherChildren() {
	for _, path := range f.sharedPaths() {
		hasOther := markWritable(f.onHost(""), path, f.facts.Files[path].Type == plan.Directory)
		if hasOther {
			warn(fmt.Sprintf("another child can also write to %q. A file lock succeeds in both, "+
				"so do not let them use one database", path))
		}
	}
}

// markWritable marks a path below root, and reports whether it overlaps the path of another mark.
func markWritable(root, path string, isDir bool) (hasOther bool) {
	if isDir {
		hasOther = markDirectory(root+path, writesHere, writesHere, writesBelow)
	} else {
		name := writesFile + int64(crc32.ChecksumIEEE([]byte(filepath.Base(path))))
		hasOther = markDirectory(root+filepath.Dir(path), name, name)
	}
	for _, dir := range fspath.Upwards(filepath.Dir(path)) {
		hasOuter := markDirectory(root+dir, writesBelow, writesHere)
		hasOther = hasOther || hasOuter
	}
	return hasOther
}

// markDirectory locks a byte until this process ends, and then looks for other locks. In that order, one of two
// children that start together always sees the other.
func markDirectory(dir string, own int64, others ...int64) (hasOther bool) {
	fd, err := unix.Open(dir, unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return false
	}
	lock := unix.Flock_t{Type: unix.F_RDLCK, Start: own, Len: 1}
	_ = unix.FcntlFlock(uintptr(fd), unix.F_OFD_SETLK, &lock) // it can only cost a warning
	for _, other := range others {
		found := unix.Flock_t{Type: unix.F_WRLCK, Start: other, Len: 1}
		err := unix.FcntlFlock(uintptr(fd), unix.F_OFD_GETLK, &found)
		if err == nil && found.Type != unix.F_UNLCK {
			return true
		}
	}
	return false
}
