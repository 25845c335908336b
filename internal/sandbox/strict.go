package sandbox

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/internal/job/workload"
	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/gitguard"
	"mknet/internal/sandbox/layers"
	"mknet/internal/sandbox/plan"
	"mknet/internal/sandbox/secrets"
)

// Strict turns the list of hidden things around: the command writes only to some paths, and reaches
// only the named Unix sockets of the host.
//
// Mounts protect files and their attributes (files.go). Landlock protects sockets, named pipes and inherited files
// (landlock.go). Before Linux 7.1, a supervisor stands in for its sockets (connector.go).
type Strict struct {
	WorkingDir string
	Given      []string // as the user has spelt the writable paths
	Named      []string // those that exist, resolved, and the working directory
	Writable   []string // the outermost of these
	Missing    []string // the others, which must be in the home
	Hidden     []plan.Row
	Shown      []string // read-only paths in Hidden ones
	Programs   []string // paths from which root may start a program next
	StoreRoot  string   // see package layers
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
		case fspath.Exists(target):
			s.Named = append(s.Named, target)
		case filepath.IsAbs(home) && fspath.Within(target, fspath.Resolved(home)):
			s.Missing = append(s.Missing, target)
		default:
			return nil, plan.ErrMissing(path)
		}
	}
	s.WorkingDir = s.Named[0]
	if shared := gitguard.MainGitDir(s.WorkingDir); shared != "" {
		s.Named = append(s.Named, shared)
	}
	s.Writable = fspath.Outermost(s.Named)
	s.Missing = fspath.Outermost(s.Missing)
	if i := slices.IndexFunc(s.Missing, s.CanWrite); i >= 0 { // perhaps a ~ that the shell has left
		return nil, plan.ErrMissing(s.Missing[i])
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

// Hide adds a path to Hidden. It must exist, so that a typo leaves no secret open.
func (s *Strict) Hide(path string) error {
	target := fspath.Resolved(path)
	if !filepath.IsAbs(target) { // root cannot follow a path into a FUSE mount
		target = fspath.ResolvedDir(filepath.Clean(path))
	}
	_, err := statOf(target)
	switch {
	case err != nil:
		return &os.PathError{Op: "lstat", Path: target, Err: err}
	case slices.Contains(s.Named, target):
		return fmt.Errorf("%q is a writable path, so the command needs it", path)
	case isOfSystem(target):
		return fmt.Errorf("%q: the command needs it", path)
	}
	s.Hidden = append(s.Hidden, withLinks(plan.Row{Path: target, Kind: plan.Hidden, By: plan.Cover}, path)...)
	return nil
}

// HideSecrets adds the usual places of secrets to Hidden, also the missing ones.
func (s *Strict) HideSecrets(env workload.Environment) error {
	for _, path := range secrets.Beside(env.Get("HOME")) {
		target := fspath.Resolved(path)
		isPlain := target == fspath.ResolvedDir(path) // a link could lead to a key
		if isPlain && !fspath.WithinAny(target, s.HiddenPaths()) {
			s.Shown = append(s.Shown, target)
		}
	}
	for _, r := range secrets.Rows(env, s.WorkingDir) {
		name := r.Path
		resolution, err := fspath.Resolve(name)
		if errors.Is(err, unix.EACCES) && !fspath.WithinAny(resolution.End, s.HiddenPaths()) {
			return err
		}
		r.Path = resolution.End
		if err == nil && !isOfSystem(r.Path) && !slices.Contains(s.Named, r.Path) {
			s.Hidden = append(s.Hidden, withLinks(r, name)...)
		}
	}
	return nil
}

// HiddenPaths returns the paths of Hidden that exist.
func (s *Strict) HiddenPaths() (paths []string) {
	for _, r := range s.Hidden {
		if isSecret(r) {
			paths = append(paths, r.Path)
		}
	}
	return paths
}

func isOfSystem(path string) bool {
	isDevice := fspath.Within(path, "/dev") && !fspath.Within(path, "/dev/shm")
	return isDevice || fspath.Within(path, "/proc") || slices.Contains(wholeSystem, path)
}

// ChooseStore sets Strict.StoreRoot. Call it before the sandbox gets its copy of the host's mounts.
func (c Command) ChooseStore() (err error) {
	if c.Strict == nil {
		return nil
	}
	s := c.Strict
	s.StoreRoot, err = layers.ChooseRoot(c.Env.Get("HOME"), c.User, slices.Concat(s.Writable, s.Missing))
	if err != nil {
		return fmt.Errorf("make a directory for the command's private files: %w", err)
	}
	return nil
}

var wholeSystem = []string{"/", "/dev", "/etc", "/run", "/sys"}

func resolveWritable(path string) (string, error) {
	resolution, err := fspath.Resolve(path)
	isSystem := slices.Contains(wholeSystem, resolution.End)
	switch {
	case fspath.Within(resolution.End, "/proc"):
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
	resolution, _ := fspath.Resolve(path) // whoever opens the path reports the error
	for _, step := range resolution.Steps {
		if step.IsLink && step.Owner != 0 && fspath.WithinAny(step.Path, s.Writable) {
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

// CanWrite reports whether the command can write to a path of the host.
func (s *Strict) CanWrite(path string) bool {
	return path != "" && fspath.WithinAny(fspath.Resolved(path), s.Writable)
}
