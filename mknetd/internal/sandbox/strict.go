package sandbox

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
)

// Strict turns the list of hidden things around: the command writes only to some paths, and reaches
// only the named Unix sockets of the host.
//
//	strict_mounts.go    read-only mounts protect files and their attributes
//	landlock.go  Landlock protects sockets, named pipes and inherited files
//	strict_sockets.go   stands in for Landlock's sockets before Linux 7.1
//	strict_home.go      the private layer; strict_keep.go copies some files out of it
//	strict_hide.go      hidden files
//	strict_git*.go      the files that make git start programs
//	strict_programs.go  mknet's own programs
type Strict struct {
	WorkingDir string
	Given      []string // as the user has spelt the writable paths
	Named      []string // those that exist, resolved, and the working directory
	Writable   []string // the outermost of these
	Missing    []string // the others, which must be in the home
	Hidden     []string // resolved
	Shown      []string // read-only paths in Hidden ones
	Programs   []string // paths from which root may start a program next
	StateDir   string   // mknetd's
	ABI        int      // of Landlock
}

// NewStrict checks that the kernel and the paths allow strict mode. writable and sockets are for the
// command. outputs are the files that run itself writes.
func NewStrict(home string, writable, sockets, outputs []string) (*Strict, error) {
	abi, err := landlockABI()
	if err != nil {
		return nil, err
	}
	s := &Strict{ABI: abi, Given: writable}
	for _, path := range append([]string{"."}, writable...) {
		target, err := resolveWritable(path)
		switch {
		case err != nil:
			return nil, err
		case exists(target):
			s.Named = append(s.Named, target)
		case filepath.IsAbs(home) && within(target, resolved(home)):
			s.Missing = append(s.Missing, target)
		default:
			return nil, errMissing(path)
		}
	}
	s.WorkingDir = s.Named[0]
	if shared := mainGitDir(s.WorkingDir); shared != "" {
		s.Named = append(s.Named, shared)
	}
	s.Writable = outermost(s.Named)
	s.Missing = outermost(s.Missing)
	if i := slices.IndexFunc(s.Missing, s.CanWrite); i >= 0 { // perhaps a ~ that the shell has left
		return nil, errMissing(s.Missing[i])
	}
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

func errMissing(path string) error { return fmt.Errorf("%q does not exist: make it first", path) }

// ErrNotToHide is the error for a path that the command needs.
var ErrNotToHide = errors.New("the command needs it")

// Hide adds a path to Hidden. It must exist, so that a typo leaves no secret open.
func (s *Strict) Hide(path string) error {
	target := resolved(path)
	_, err := os.Lstat(target)
	switch {
	case err != nil:
		return err
	case slices.Contains(s.Named, target):
		return fmt.Errorf("%q is a writable path, so %w", path, ErrNotToHide)
	case slices.Contains(wholeSystem, target) || withinAny(target, []string{"/proc", "/dev"}) &&
		!within(target, "/dev/shm"):
		return fmt.Errorf("%q: %w", path, ErrNotToHide)
	}
	s.Hidden = append(s.Hidden, target)
	return nil
}

// Show keeps a path readable in a directory that a later call hides.
func (s *Strict) Show(path string) {
	target := resolved(path)
	isPlain := target == filepath.Join(resolved(filepath.Dir(path)), filepath.Base(path)) // a link could lead to a key
	if isPlain && !withinAny(target, s.Hidden) {
		s.Shown = append(s.Shown, target)
	}
}

var wholeSystem = []string{"/", "/dev", "/etc", "/run", "/sys"}

func resolveWritable(path string) (string, error) {
	resolution, err := Resolve(path)
	isSystem := slices.Contains(wholeSystem, resolution.End)
	switch {
	case within(resolution.End, "/proc"):
		return "", fmt.Errorf("%q leads into /proc; the command can write to its own outputs without a flag", path)
	case os.IsNotExist(err) && path == ".":
		return "", errors.New("the working directory has been removed")
	case err != nil:
		return "", err
	case isSystem && path == ".":
		return "", fmt.Errorf("the working directory would be writable, and it is %s: go to the project's directory", resolution.End)
	case isSystem:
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

// Withholds returns the socket or the writable place at a path of the host, if only strict mode keeps it from the
// command.
func (c Command) Withholds(given string) (path string, isSocket bool) {
	path = resolved(given)
	if c.Strict == nil || !filepath.IsAbs(path) {
		return "", false
	}
	for !exists(path) {
		path = filepath.Dir(path)
	}
	info, err := os.Stat(path)
	if err != nil || !c.mayWrite(path) {
		return "", false
	}
	if info.Mode().Type() == os.ModeSocket && !slices.Contains(c.resolvedSockets(), path) {
		return path, true
	}
	open := slices.Concat(c.Strict.Writable, devices,
		[]string{"/tmp", "/proc", "/dev/shm", "/dev/pts", resolved(c.Env.Get("HOME"))})
	if withinAny(path, open) || info.Mode().Type() == os.ModeSocket {
		return "", false
	}
	return path, false
}
