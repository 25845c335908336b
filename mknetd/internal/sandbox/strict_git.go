package sandbox

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/sandbox/gitconfig"
)

// gitSearch collects the paths that decide which programs git starts, see gitrepository-layout(5).
// It also takes paths that do not exist. It trusts no other file of a repository, because the last
// job may have changed that.
type gitSearch struct {
	home      string
	global    []string // hooksPath of the user and of the host
	exempt    []string // the user has named the config of such a repository
	seenTrees map[string]bool
	seenDirs  map[string]bool
	controls  []string
	configs   []string // of the repositories
	pointers  []string // files with the name .git
	modules   []string // where submodules belong
}

// searchGit looks at the top of each writable directory and one level below, and at the
// submodules and worktrees of these. A search of whole trees would delay each start.
func searchGit(c *Command) *gitSearch {
	home := c.Env.Get("HOME")
	s := &gitSearch{
		home:      home,
		exempt:    c.Strict.Named,
		seenTrees: map[string]bool{},
		seenDirs:  map[string]bool{},
	}
	userConfigs := cmp.Or(c.Env.Get("XDG_CONFIG_HOME"), home+"/.config")
	for _, path := range []string{"/etc/gitconfig", home + "/.gitconfig", userConfigs + "/git/config"} {
		s.global = append(s.global, readGitConfig(home, path).hooks...)
	}
	for _, top := range c.Strict.Writable {
		for _, dir := range append([]string{top}, subdirectories(top)...) {
			s.addWorkTree(dir)
			if isGitDir(dir) && (strings.HasSuffix(dir, ".git") || exists(dir+"/HEAD")) {
				s.addGitDir(dir)
			}
		}
	}
	return s
}

func isGitDir(dir string) bool {
	config, err := os.Stat(dir + "/config")
	return err == nil && !config.IsDir() || exists(dir+"/commondir")
}

func (s *gitSearch) addWorkTree(tree string) {
	dir := tree + "/.git"
	if !exists(dir) {
		return
	}
	key := resolved(tree)
	if s.seenTrees[key] {
		return
	}
	s.seenTrees[key] = true
	target, isPointer := strings.CutPrefix(readSmall(dir), "gitdir: ")
	if isPointer {
		dir = gitPath(s.home, tree, target)
	}
	common := s.commonDir(dir)
	if s.isExempt(common) {
		return
	}
	if isPointer {
		s.pointers = append(s.pointers, tree+"/.git")
	}
	for _, line := range gitconfig.Parse(readSmall(tree + "/.gitmodules")) {
		if line.Key == "path" {
			s.modules = append(s.modules, resolved(filepath.Join(tree, line.Value)))
		}
	}
	// With a HEAD beside a broken .git, the work tree itself would pass for a repository.
	s.controls = append(s.controls, tree+"/HEAD")
	config := readGitConfig(s.home, common+"/config", dir+"/config.worktree")
	for _, hooks := range slices.Concat(s.global, config.hooks) {
		s.addHooks(gitPath(s.home, tree, hooks))
	}
	s.addGitDir(dir)
	s.addGitDir(common)
}

// commonDir returns the Git directory that a linked worktree shares, or else dir.
func (s *gitSearch) commonDir(dir string) string {
	return gitPath(s.home, dir, readSmall(dir+"/commondir"))
}

func (s *gitSearch) isExempt(common string) bool {
	return slices.Contains(s.exempt, resolved(common+"/config"))
}

func (s *gitSearch) addGitDir(dir string) {
	key := resolved(dir)
	if s.isExempt(s.commonDir(dir)) || s.seenDirs[key] {
		return
	}
	s.seenDirs[key] = true
	config := readGitConfig(s.home, dir+"/config", dir+"/config.worktree")
	s.controls = append(s.controls, dir+"/commondir")
	s.configs = append(s.configs, config.files[0])
	s.controls = append(s.controls, config.files[1:]...)
	s.addHooks(dir + "/hooks")
	for _, tree := range config.workTrees { // of a submodule
		s.addWorkTree(gitPath(s.home, dir, tree))
	}
	if pointer := readSmall(dir + "/gitdir"); pointer != "" { // of a linked worktree
		s.controls = append(s.controls, dir+"/gitdir")
		s.addWorkTree(filepath.Dir(gitPath(s.home, dir, pointer)))
	}
	s.addBelow(dir + "/modules")
	s.addBelow(dir + "/worktrees")
}

// addHooks also takes the scripts to which hooks are links.
func (s *gitSearch) addHooks(dir string) {
	s.controls = append(s.controls, dir)
	for _, hook := range entriesOf(resolved(dir)) {
		if hook.Type() == os.ModeSymlink {
			s.controls = append(s.controls, dir+"/"+hook.Name())
		}
	}
}

// addBelow searches at each depth, because the name of a submodule can have slashes.
func (s *gitSearch) addBelow(dir string) {
	found := isGitDir(dir) || exists(dir+"/HEAD")
	if found {
		s.addGitDir(dir)
	}
	for _, path := range subdirectories(dir) {
		hasData := slices.Contains([]string{"objects", "refs", "logs", "lfs", "modules", "worktrees"}, filepath.Base(path))
		if !found || !hasData {
			s.addBelow(path)
		}
	}
}

// mainGitDir returns the Git directory that a linked worktree shares, or nothing. A job can write any pointer, so the
// other side must point back.
func mainGitDir(tree string) string {
	target, isPointer := strings.CutPrefix(readSmall(tree+"/.git"), "gitdir: ")
	dir := resolved(gitPath("", tree, target))
	if !isPointer || filepath.Base(filepath.Dir(dir)) != "worktrees" {
		return ""
	}
	common := filepath.Dir(filepath.Dir(dir))
	pointsBack := resolved(gitPath("", dir, readSmall(dir+"/gitdir"))) == tree+"/.git"
	if !pointsBack || !isGitDir(common) || !exists(common+"/objects") {
		return ""
	}
	return common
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
