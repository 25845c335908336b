package fspath

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Resolution is how the kernel resolves a path. Whoever can replace one step decides where the path leads.
type Resolution struct {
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

// Resolve follows a path as the kernel would, and records each step.
func Resolve(path string) (Resolution, error) { return ResolveIn("", path) }

// ResolveIn is like Resolve for a process with another root directory. The paths of the result lack root.
func ResolveIn(root, path string) (Resolution, error) {
	resolution, err := walk(root, path)
	if err != nil {
		return resolution, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return resolution, nil
}

func walk(root, path string) (Resolution, error) {
	resolution := Resolution{End: "/"}
	if !filepath.IsAbs(path) {
		dir, err := unix.Getwd()
		if err != nil {
			return resolution, err
		}
		path = dir + "/" + path // Join would take ".." away before the links are known
	}
	links := 0
	for path != "" {
		name, rest, _ := strings.Cut(path, "/")
		path = rest
		resolution.End = filepath.Join(resolution.End, name)
		if name == "" || name == "." || name == ".." {
			continue
		}
		var s unix.Stat_t
		err := unix.Lstat(root+resolution.End, &s)
		if errors.Is(err, unix.ENOENT) && !strings.Contains("/"+rest+"/", "/../") {
			resolution.End = filepath.Join(resolution.End, rest)
			break
		}
		if err != nil {
			return resolution, err
		}
		step := Step{
			Path:   resolution.End,
			IsLink: s.Mode&unix.S_IFMT == unix.S_IFLNK,
			Owner:  s.Uid,
		}
		resolution.Steps = append(resolution.Steps, step)
		if !step.IsLink {
			continue
		}
		links++
		if links > maxLinks {
			return resolution, unix.ELOOP
		}
		target, err := os.Readlink(root + step.Path)
		if err != nil {
			return resolution, errors.Unwrap(err)
		}
		path = target + "/" + rest
		resolution.End = filepath.Dir(step.Path)
		if filepath.IsAbs(target) {
			resolution.End = "/"
		}
	}
	return resolution, nil
}

// ResolveLinks is a faster Resolve for a caller that needs only the steps that are symbolic links.
func ResolveLinks(path string) (Resolution, error) {
	if filepath.IsAbs(path) && !strings.Contains(path, "..") && hasNoLink(path) {
		return Resolution{End: filepath.Clean(path)}, nil
	}
	return Resolve(path)
}

// Resolved follows the symbolic links in a path, as far as it exists.
func Resolved(path string) string {
	if resolution, err := ResolveLinks(path); err == nil && path != "" {
		return resolution.End
	}
	return path
}

// hasNoLink checks a whole path in one system call, where Resolve needs one for each step.
func hasNoLink(path string) bool {
	how := unix.OpenHow{Flags: unix.O_PATH | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(unix.AT_FDCWD, path, &how)
	if err != nil {
		return errors.Is(err, unix.ENOENT)
	}
	return unix.Close(fd) == nil
}

// ResolvedDir is like Resolved, but does not follow the last name.
func ResolvedDir(path string) string {
	return filepath.Join(Resolved(filepath.Dir(path)), filepath.Base(path))
}

// Open opens a resolved path. It fails if a directory on the way has become a symbolic link meanwhile.
func Open(dir int, path string, flags uint64) (*os.File, error) {
	how := unix.OpenHow{Flags: flags | unix.O_NOFOLLOW | unix.O_CLOEXEC, Resolve: unix.RESOLVE_NO_SYMLINKS}
	fd, err := unix.Openat2(dir, path, &how)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: path, Err: err}
	}
	return os.NewFile(uintptr(fd), path), nil
}

// Of returns a path that leads to an open file, even if a mount has covered it.
func Of(file *os.File) string { return fmt.Sprint("/proc/self/fd/", file.Fd()) }
