package gitguard

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/gitconfig"
)

// unsafeFiles returns the files of a Git directory that can make git start a program.
func (g *Guard) unsafeFiles(dir string) (paths []string) {
	if _, isOurs := g.follow(dir, commonDir(dir)); !isOurs {
		paths = append(paths, dir+"/commondir")
	}
	for _, path := range []string{dir + "/config", dir + "/config.worktree"} {
		if g.isUnsafeConfig(path) {
			paths = append(paths, path)
		}
	}
	isHook := func(e fs.DirEntry) bool {
		info, err := e.Info()
		mayRun := err != nil || !info.IsDir() && info.Mode()&0o111 != 0 // a symbolic link has all permissions
		return mayRun && !strings.Contains(e.Name(), ".")
	}
	info, err := os.Lstat(dir + "/hooks")
	if err == nil && (!info.IsDir() || slices.ContainsFunc(fspath.Entries(dir+"/hooks"), isHook)) {
		paths = append(paths, dir+"/hooks")
	}
	return paths
}

func (g *Guard) isUnsafeConfig(path string) bool {
	info, err := os.Lstat(path)
	if err != nil {
		return !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, unix.ENOTDIR) // uv has an empty file named .git
	}
	text, isWhole := fspath.ReadWhole(path)
	_, refused := g.judge(filepath.Dir(path)).Disarm(text)
	return !info.Mode().IsRegular() || !isWhole || len(refused) > 0
}

func (g *Guard) hasUnsafeWorktree(dir string) bool {
	return slices.ContainsFunc(append(fspath.Subdirectories(dir+"/worktrees"), dir), func(dir string) bool {
		return g.isUnsafeConfig(dir + "/config.worktree")
	})
}

func (g *Guard) judge(gitDir string) gitconfig.Judge {
	return gitconfig.Judge{MayCheckOut: func(path string) bool {
		tree, isOurs := g.follow(gitDir, path)
		isSubmodule := strings.Contains(gitDir, "/modules/") && fspath.Resolved(gitDirOf(tree)) == gitDir
		return isOurs && isSubmodule && !strings.Contains(tree+"/", "/.git/") // there a checkout could write hooks
	}}
}

// follow resolves a path from one of git's files. isOurs is true if it surely leads to the same writable place outside.
func (g *Guard) follow(base, path string) (end string, isOurs bool) {
	if !filepath.IsAbs(path) {
		path = base + "/" + path
	}
	resolution, err := fspath.Resolve(path)
	mayDiffer := func(s fspath.Step) bool { return s.IsLink && (s.Owner != 0 || fspath.Within(s.Path, "/proc")) }
	isOurs = err == nil && !slices.ContainsFunc(resolution.Steps, mayDiffer) && g.job.canWrite(resolution.End)
	return resolution.End, isOurs
}
