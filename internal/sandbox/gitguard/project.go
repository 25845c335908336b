package gitguard

import (
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"mknet/internal/sandbox/fspath"
)

// TreesAround returns the work trees that hold a directory, the nearest first. A repository of the whole home is no
// project, so it does not count.
func TreesAround(home, dir string) []string {
	return slices.DeleteFunc(fspath.Upwards(dir), func(tree string) bool {
		return !fspath.Exists(tree+"/.git") || fspath.Within(fspath.Resolved(home), tree)
	})
}

// OwnGit returns what the path .git means to a command: the repository of its working directory.
func OwnGit(home, workingDir string) string {
	if trees := TreesAround(home, workingDir); len(trees) > 0 && trees[0] != workingDir {
		return trees[0] + "/.git"
	}
	return ".git"
}

// NamedTree returns the work tree above the working directory, if --allow-write names its repository. git must be able
// to write all of it, or a switch would leave the other files on the old branch.
func NamedTree(job Job) (tree string, isNamed bool) {
	tree, isAbove := strings.CutSuffix(OwnGit(job.Env.Get("HOME"), job.Named[0]), "/.git")
	return tree, isAbove && newSearch(job).isNamed(gitDirOf(tree))
}

// IsRepository reports whether a directory is a work tree or a bare repository.
func IsRepository(dir string) bool { return fspath.Exists(dir+"/.git") || isBare(dir) }

// IsInGitDir reports whether a file belongs to a Git directory, also to one with an ordinary name.
func IsInGitDir(path string) bool {
	return strings.Contains(path, ".git/") || isBare(filepath.Dir(path))
}

// IsNamed reports whether --allow-write names the repository that has a file in its Git directory.
func IsNamed(job Job, path string) bool { return newSearch(job).isNamed(filepath.Dir(path)) }

// ConfigFiles returns the configurations of the job's repositories and of those at dirs, with their includes.
func ConfigFiles(job Job, dirs []string) (paths []string) {
	s := newSearch(job)
	s.job.Writable = slices.Concat(job.Writable, dirs) // so that the search finds their submodules
	for _, dir := range dirs {
		s.add(dir)
	}
	for _, dir := range slices.Sorted(maps.Keys(s.dirs)) {
		paths = append(paths, s.configOf(dir).files...)
	}
	return paths
}

// Needs returns the paths that git uses in a work tree: its Git directory, settings, hooks, local remotes, borrowed
// objects and other worktrees. It takes the remotes of submodules from the index, because a job can edit .gitmodules.
func Needs(job Job, tree string) []string {
	home := job.Env.Get("HOME")
	common := fspath.Resolved(commonDir(gitDirOf(tree)))
	config := readGitConfig(home, append(globalConfigs(job.Env), common+"/config")...)
	if modules := tree + "/.gitmodules"; fspath.Exists(modules) {
		config.read(home, modules, strings.Join(Committed(job, []string{modules}), ""))
	}
	paths := append(config.files, common)
	for _, name := range slices.Concat(config.hooks, config.remotes, config.others) {
		paths = append(paths, gitPath(home, tree, name), gitPath(home, tree, name)+".git")
	}
	for line := range strings.Lines(fspath.ReadSmall(common + "/objects/info/alternates")) {
		paths = append(paths, pointedAt(common+"/objects", line))
	}
	for _, dir := range fspath.Subdirectories(common + "/worktrees") {
		other := filepath.Dir(fspath.Resolved(pointedAt(dir, fspath.ReadSmall(dir+"/gitdir"))))
		if mainGitDir(other) == common {
			paths = append(paths, other)
		}
	}
	return paths
}
