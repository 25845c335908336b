package enclosure

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// gitControls are the entries of a Git directory that decide which programs git starts, see
// gitrepository-layout(5). commondir names another directory for the others.
var gitControls = []string{"config", "hooks", "config.worktree", "commondir"}

// gitDir is a writable Git directory. No mount can cover the controls that it lacks.
type gitDir struct {
	dir      *os.File
	missing  []string
	appeared map[string]error // with the error of setting it aside
}

// guardRepositories guards those at the top of each writable directory and one level below, with
// their submodules and worktrees. A search of whole trees would delay each start.
func (f *files) guardRepositories() error {
	for _, top := range f.command.Strict.Writable {
		for _, path := range append([]string{top}, subdirectories(top)...) {
			if err := errors.Join(f.guardWorkTree(path), f.guardGitDir(path, filepath.Dir(path))); err != nil {
				return fmt.Errorf("guard the repository %q: %w", path, err)
			}
		}
	}
	return nil
}

func (f *files) guardWorkTree(tree string) error {
	path := tree + "/.git"
	target, isPointer := strings.CutPrefix(readSmall(path), "gitdir: ")
	if !isPointer {
		return f.guardGitDir(path, tree)
	}
	return errors.Join(f.guardIfOpen(path), f.guardGitDir(f.gitPath(tree, target), tree))
}

func isGitDir(path string) bool {
	return exists(path+"/HEAD") && (exists(path+"/objects") || exists(path+"/commondir"))
}

func (f *files) guardGitDir(path, tree string) error {
	if !isGitDir(path) {
		return nil
	}
	place := resolved(path)
	if slices.ContainsFunc(f.gitDirs, func(d gitDir) bool { return d.dir.Name() == place }) {
		return nil
	}
	dir, err := openPlace(place)
	if err != nil {
		return err
	}
	d := gitDir{dir: dir, appeared: map[string]error{}}
	var errs []error
	for _, name := range gitControls {
		if exists(path + "/" + name) {
			errs = append(errs, f.guardIfOpen(path+"/"+name))
		} else if f.command.Strict.Opens(path) {
			d.missing = append(d.missing, name)
		}
	}
	f.gitDirs = append(f.gitDirs, d)
	return errors.Join(append(errs,
		f.guardLinkedHooks(path+"/hooks"),
		f.guardConfigured(path, tree),
		f.guardBelow(path+"/modules"),
		f.guardBelow(path+"/worktrees"))...)
}

// guardLinkedHooks guards the scripts of the work tree that serve as hooks.
func (f *files) guardLinkedHooks(dir string) error {
	var errs []error
	for _, hook := range entriesOf(dir) {
		if hook.Type() == os.ModeSymlink {
			errs = append(errs, f.guardIfOpen(dir+"/"+hook.Name()))
		}
	}
	return errors.Join(errs...)
}

// gitSetting matches core.hooksPath, include.path and a submodule's core.worktree, as git writes them.
var gitSetting = regexp.MustCompile(`(?im)^\s*(hooksPath|path|worktree)\s*=\s*"?([^"\n]+)`)

// guardConfigured guards the files that a repository's configuration names.
func (f *files) guardConfigured(gitDir, tree string) error {
	var errs []error
	for _, setting := range gitSetting.FindAllStringSubmatch(readSmall(gitDir+"/config"), -1) {
		switch strings.ToLower(setting[1]) {
		case "worktree":
			tree = f.gitPath(gitDir, setting[2])
			errs = append(errs, f.guardWorkTree(tree))
		case "hookspath":
			errs = append(errs, f.guardIfOpen(f.gitPath(tree, setting[2])))
		case "path":
			errs = append(errs, f.guardIfOpen(f.gitPath(gitDir, setting[2])))
		}
	}
	return errors.Join(errs...)
}

// guardBelow searches further, because the name of a submodule can have slashes.
func (f *files) guardBelow(dir string) error {
	if isGitDir(dir) {
		return f.guardGitDir(dir, dir)
	}
	var errs []error
	for _, path := range subdirectories(dir) {
		errs = append(errs, f.guardBelow(path))
	}
	return errors.Join(errs...)
}

// guardIfOpen guards a file if the command could change it, or a step on the way to it.
func (f *files) guardIfOpen(path string) error {
	way, _ := WayTo(path) // the path does not exist then
	isOpen := slices.ContainsFunc(way.Steps, func(s Step) bool { return withinAny(s.Path, f.command.Strict.Writable) })
	if !isOpen || !exists(path) {
		return nil
	}
	return f.guards.add(path)
}

func (f *files) gitPath(base, path string) string {
	path = strings.TrimSpace(path)
	if rest, ok := strings.CutPrefix(path, "~/"); ok {
		return filepath.Join(f.command.Env.Get("HOME"), rest)
	}
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(base, path)
}

// setAside renames the controls that have appeared.
func (d *gitDir) setAside() {
	dir := descriptor(d.dir)
	for _, name := range d.missing {
		err := unix.Renameat(dir, name, dir, name+".refused-"+rand.Text()[:8])
		if !errors.Is(err, unix.ENOENT) {
			d.appeared[name] = err
		}
	}
}

func (d *gitDir) warnings() (warnings []string) {
	for _, name := range slices.Sorted(maps.Keys(d.appeared)) {
		outcome := "It is now " + name + ".refused-*"
		if err := d.appeared[name]; err != nil {
			outcome = fmt.Sprintf("Remove it, because run cannot (%v)", err)
		}
		path := d.dir.Name() + "/" + name
		warnings = append(warnings, fmt.Sprintf("%q is new, and could make git start programs. %s", path, outcome))
	}
	return warnings
}

func exists(path string) bool { return unix.Access(path, unix.F_OK) == nil }

// entriesOf returns nothing for a symbolic link, which could lead to the whole disk.
func entriesOf(dir string) []os.DirEntry {
	opened, err := os.OpenFile(dir, unix.O_DIRECTORY|unix.O_NOFOLLOW, 0)
	if err != nil {
		return nil
	}
	defer opened.Close()
	entries, _ := opened.ReadDir(0) // git could not read the rest either
	return entries
}

func subdirectories(dir string) (paths []string) {
	for _, e := range entriesOf(dir) {
		if e.IsDir() {
			paths = append(paths, dir+"/"+e.Name())
		}
	}
	return paths
}

// readSmall returns the beginning of a regular file. It opens nothing else, and no symbolic link.
func readSmall(path string) string {
	place, err := os.OpenFile(path, unix.O_PATH|unix.O_NOFOLLOW, 0)
	if err != nil {
		return ""
	}
	defer place.Close()
	if info, err := place.Stat(); err != nil || !info.Mode().IsRegular() {
		return ""
	}
	file, err := os.Open(fmt.Sprint("/proc/self/fd/", descriptor(place)))
	if err != nil {
		return ""
	}
	defer file.Close()
	text, _ := io.ReadAll(io.LimitReader(file, 1<<20)) // a part serves too
	return string(text)
}
