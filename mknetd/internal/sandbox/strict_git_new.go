package sandbox

import (
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/lazyre"
	"mknet/mknetd/internal/quote"
)

// disarming goes through the repositories that had no guard, such as a new submodule.
type disarming struct {
	*repositories
	done     map[string]bool // Git directories
	deep     map[string]bool // those of searchBelow, which may be the user's own
	warnings []string
}

// disarmNew searches as root, because the command may have closed a directory to its user.
func (r *repositories) disarmNew() (warnings []string) {
	d := disarming{
		repositories: r,
		done:         maps.Clone(r.known.seenDirs),
		deep:         map[string]bool{},
	}
	now := searchGit(r.command)
	for _, tree := range r.known.modules {
		now.seenTrees[tree] = true
	}
	hasNewIndex := func(dir string) bool { return versionOf(dir+"/index") != r.indexes[dir] }
	if slices.ContainsFunc(slices.Collect(maps.Keys(now.seenDirs)), hasNewIndex) { // `git status` enters what it names
		trees := append(slices.Collect(maps.Keys(now.seenTrees)), r.command.Strict.WorkingDir)
		trees = slices.DeleteFunc(trees, func(tree string) bool { return !r.command.Strict.CanWrite(tree) })
		for _, tree := range outermost(trees) {
			d.searchBelow(tree, now)
		}
	}
	for _, tree := range slices.Sorted(maps.Keys(now.seenTrees)) {
		if !r.known.seenTrees[tree] && r.command.Strict.CanWrite(tree) {
			d.disarmPointer(tree+"/.git", "gitdir: ")
		}
	}
	for _, dir := range slices.Sorted(maps.Keys(now.seenDirs)) {
		d.disarmDir(dir)
		d.checkRebase(dir + "/rebase-merge/git-rebase-todo")
	}
	return d.warnings
}

// searchBelow adds each repository below dir if its settings have changed.
func (d *disarming) searchBelow(dir string, found *gitSearch) {
	for _, e := range entriesOf(dir) {
		path := dir + "/" + e.Name()
		switch {
		case e.Name() != ".git" && e.IsDir():
			d.searchBelow(path, found)
		case e.Name() != ".git" || found.seenTrees[dir]:
		case !e.IsDir() && d.hasChanged(path), d.hasNewHooks(path),
			slices.ContainsFunc([]string{path + "/config", path + "/config.worktree", path + "/commondir"}, d.hasChanged):
			found.seenTrees[dir] = true
			d.deep[path] = true
		}
	}
}

func (r *repositories) hasNewHooks(dir string) bool {
	paths := []string{dir + "/hooks"}
	for _, hook := range entriesOf(dir + "/hooks") {
		paths = append(paths, dir+"/hooks/"+hook.Name())
	}
	return slices.ContainsFunc(paths, r.hasChanged)
}

func (r *repositories) hasChanged(path string) bool {
	var s unix.Stat_t
	return unix.Lstat(path, &s) == nil && time.Unix(s.Ctim.Unix()).After(r.began)
}

// follow resolves a path from one of git's files. isOurs is true if it surely leads to the same writable place outside.
func (r *repositories) follow(base, path string) (end string, isOurs bool) {
	if !filepath.IsAbs(path) {
		path = base + "/" + path
	}
	resolution, err := Resolve(path)
	mayDiffer := func(s Step) bool { return s.IsLink && (s.Owner != 0 || within(s.Path, "/proc")) }
	isOurs = err == nil && !slices.ContainsFunc(resolution.Steps, mayDiffer) && r.command.Strict.CanWrite(resolution.End)
	return resolution.End, isOurs
}

// disarmPointer takes a Git directory, or a file that names one after a prefix.
func (d *disarming) disarmPointer(path, prefix string) {
	info, err := os.Lstat(path)
	if err != nil {
		return
	}
	if info.IsDir() {
		d.disarmDir(path)
		return
	}
	target := strings.TrimRight(strings.TrimPrefix(readSmall(path), prefix), "\r\n")
	dir, isOurs := d.follow(filepath.Dir(path), target)
	if isOurs && info.Mode().IsRegular() {
		d.disarmDir(dir)
	} else {
		d.refuse(path)
	}
}

func (d *disarming) disarmDir(dir string) {
	if d.done[dir] || !d.command.Strict.CanWrite(dir) || d.known.isExempt(d.known.commonDir(dir)) {
		return
	}
	d.done[dir] = true
	d.disarmPointer(dir+"/commondir", "")
	d.disarmConfig(dir + "/config")
	d.disarmConfig(dir + "/config.worktree")
	isHook := func(e fs.DirEntry) bool { return !strings.HasSuffix(e.Name(), ".sample") }
	info, err := os.Lstat(dir + "/hooks")
	if err != nil || d.deep[dir] && !d.hasNewHooks(dir) {
		return
	}
	hooks, err := os.ReadDir(dir + "/hooks")
	if err != nil || !info.IsDir() || slices.ContainsFunc(hooks, isHook) {
		d.refuse(dir + "/hooks")
	}
}

func (d *disarming) disarmConfig(path string) {
	info, err := os.Lstat(path)
	if err != nil {
		return
	}
	var refused []string
	err = asUser(&d.command.User, func() error {
		text := readSmall(path)
		if !info.Mode().IsRegular() || info.Size() != int64(len(text)) {
			return fs.ErrInvalid
		}
		text, refused = d.judge(filepath.Dir(path)).Disarm(text)
		if len(refused) == 0 {
			return nil
		}
		return replaceLocked(path, text)
	})
	if err != nil {
		d.refuse(path)
	} else if len(refused) > 0 {
		d.warnings = append(d.warnings, fmt.Sprintf("turned %s in %s into a comment, because the command may have set it",
			someOf(refused, quote.Word), quote.Word(path)))
	}
}

var rebaseCommand = lazyre.New(`(?m)^\s*(x|exec)\s`)

// checkRebase refuses the commands that `git rebase --continue` would run.
func (d *disarming) checkRebase(todo string) {
	isHuge := versionOf(todo).size > maxSmallBytes
	if d.hasChanged(todo) && (isHuge || rebaseCommand.MatchString(readSmall(todo))) {
		d.refuse(todo)
	}
}

func (d *disarming) refuse(path string) { d.warnings = append(d.warnings, moveAside(path, readByGit)) }
