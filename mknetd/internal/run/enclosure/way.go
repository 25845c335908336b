package enclosure

import (
	"errors"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Way is how the kernel resolves a path. Whoever can replace one step decides where the path leads.
type Way struct {
	Steps []Step
	End   string // absolute and without symbolic links; it need not exist
}

// Step is an entry of a directory.
type Step struct {
	Path   string // no directory in it is a symbolic link
	IsLink bool
	Owner  uint32
}

// maxLinks is the limit of path_resolution(7).
const maxLinks = 40

// WayTo resolves a path.
func WayTo(path string) (Way, error) {
	way, err := walk(path)
	if err != nil {
		return way, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return way, nil
}

func walk(path string) (Way, error) {
	way := Way{End: "/"}
	if !filepath.IsAbs(path) {
		dir, err := unix.Getwd()
		if err != nil {
			return way, err
		}
		path = dir + "/" + path // Join would take ".." away before the links are known
	}
	links := 0
	for path != "" {
		name, rest, _ := strings.Cut(path, "/")
		path = rest
		way.End = filepath.Join(way.End, name)
		if name == "" || name == "." || name == ".." {
			continue
		}
		var s unix.Stat_t
		err := unix.Lstat(way.End, &s)
		if errors.Is(err, unix.ENOENT) && !strings.Contains("/"+rest+"/", "/../") {
			way.End = filepath.Join(way.End, rest)
			break
		}
		if err != nil {
			return way, err
		}
		step := Step{Path: way.End, IsLink: s.Mode&unix.S_IFMT == unix.S_IFLNK, Owner: s.Uid}
		way.Steps = append(way.Steps, step)
		if !step.IsLink {
			continue
		}
		links++
		if links > maxLinks {
			return way, unix.ELOOP
		}
		target, err := os.Readlink(step.Path)
		if err != nil {
			return way, errors.Unwrap(err)
		}
		path = target + "/" + rest
		way.End = filepath.Dir(step.Path)
		if filepath.IsAbs(target) {
			way.End = "/"
		}
	}
	return way, nil
}

// openPlace opens a resolved path for calls that mount. It fails if a directory on the way has
// become a symbolic link meanwhile.
func openPlace(path string) (*os.File, error) {
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_NOFOLLOW | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(unix.AT_FDCWD, path, &how)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}
