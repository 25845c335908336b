package enclosure

import (
	"errors"
	"fmt"
	"os"
	"slices"
)

// Strict turns the list of hidden things around: the command writes only to some paths, and reaches
// only the named Unix sockets of the host.
//
// Read-only mounts protect files and their attributes (strict_mounts.go). Landlock protects what
// mounts do not: sockets, named pipes, and inherited files (strict_landlock.go).
type Strict struct {
	WorkingDir string
	Given      []string // as the user has spelt the writable paths
	Named      []string // the same resolved, and the working directory
	Writable   []string // the outermost of these
	ABI        int      // of Landlock
}

// NewStrict checks that the kernel and the paths allow strict mode. writable and sockets are for the
// command. outputs are the files that run itself writes.
func NewStrict(writable, sockets, outputs []string) (*Strict, error) {
	abi, err := landlockABI(len(sockets) > 0)
	if err != nil {
		return nil, err
	}
	s := &Strict{ABI: abi, Given: writable}
	for _, path := range append([]string{"."}, writable...) {
		target, err := resolveWritable(path)
		if err != nil {
			return nil, err
		}
		s.Named = append(s.Named, target)
	}
	s.WorkingDir = s.Named[0]
	s.Writable = outermost(s.Named)
	for _, path := range slices.Concat(writable, sockets) {
		if err := s.checkLinks(path); err != nil {
			return nil, err
		}
	}
	for _, path := range outputs {
		if err := s.checkOutput(path); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func resolveWritable(path string) (string, error) {
	resolution, err := Resolve(path)
	if err == nil {
		_, err = os.Lstat(resolution.End)
	}
	if within(resolution.End, "/proc") {
		return "", fmt.Errorf("%q leads into /proc; the command can write to its own outputs without a flag", path)
	}
	if os.IsNotExist(err) && path == "." {
		return "", errors.New("the working directory has been removed")
	}
	if os.IsNotExist(err) {
		return "", fmt.Errorf("%q does not exist: make it first", path)
	}
	if err != nil {
		return "", err
	}
	isSystem := slices.Contains([]string{"/", "/dev", "/etc", "/run", "/sys"}, resolution.End)
	if isSystem && path == "." {
		return "", fmt.Errorf("the working directory would be writable, and it is %s: go to the project's directory", resolution.End)
	}
	if isSystem {
		return "", fmt.Errorf("%s cannot be writable as a whole", resolution.End)
	}
	return resolution.End, nil
}

// checkLinks refuses a symbolic link in a writable directory. The last job may have
// left it there, to get more rights in this one.
func (s *Strict) checkLinks(path string) error {
	resolution, _ := Resolve(path) // whoever opens the path reports the error
	for _, step := range resolution.Steps {
		if step.IsLink && step.Owner != 0 && withinAny(step.Path, s.Writable) {
			return fmt.Errorf("%q is a symbolic link that a command can change\n  -> if you mean %q, name that", step.Path, resolution.End)
		}
	}
	return nil
}

// checkOutput also refuses a named pipe there, at which run would wait for ever.
func (s *Strict) checkOutput(path string) error {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() && s.CanWrite(path) {
		return fmt.Errorf("%q is not a regular file: remove it, or name another one", path)
	}
	return s.checkLinks(path)
}

// outermost drops the paths that lie in others. Their own mounts would stop rename(2) and rmdir(2).
func outermost(paths []string) (outer []string) {
	for _, path := range slices.Sorted(slices.Values(paths)) {
		if !withinAny(path, outer) {
			outer = append(outer, path)
		}
	}
	return outer
}

func withinAny(path string, dirs []string) bool {
	return slices.ContainsFunc(dirs, func(dir string) bool { return within(path, dir) })
}

// CanWrite reports whether the command can write to a path of the host.
func (s *Strict) CanWrite(path string) bool {
	return path != "" && withinAny(resolved(path), s.Writable)
}
