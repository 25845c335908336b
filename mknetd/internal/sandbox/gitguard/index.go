package gitguard

import (
	"context"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"mknet/mknetd/internal/quote"
	"mknet/mknetd/internal/sandbox/fspath"
	"mknet/mknetd/internal/sandbox/plan"
)

// gitBudget bounds a call of git, because a command can replace the index by a named pipe.
const gitBudget = 20 * time.Second

// gitPrograms are the places of the system's git. The user's PATH may lead into a writable directory.
var gitPrograms = []string{"/usr/bin/git", "/usr/local/bin/git", "/run/current-system/sw/bin/git"}

// git runs a reading command of git as the user. It turns off the two ways in which such a command starts the programs
// of a configuration: the file monitor, and the fetch of a missing object.
func (g *Guard) git(tree string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), gitBudget)
	defer cancel()
	program := gitPrograms[max(slices.IndexFunc(gitPrograms, fspath.Exists), 0)]
	cmd := exec.CommandContext(ctx, program, append([]string{"-C", tree, "-c", "core.fsmonitor="}, args...)...)
	cmd.Env = []string{
		"GIT_LITERAL_PATHSPECS=1", "GIT_NO_LAZY_FETCH=1", "GIT_ALLOW_PROTOCOL=/",
		"HOME=" + g.job.Env.Get("HOME"), "XDG_CONFIG_HOME=" + g.job.Env.Get("XDG_CONFIG_HOME"),
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: g.job.User, Setsid: true}
	out, err := cmd.Output()
	return string(out), err
}

// list returns the output of `git ls-files` for a path in a work tree.
func (g *Guard) list(path string, flags ...string) (string, error) {
	return g.git(enclosingTree(path), slices.Concat([]string{"ls-files", "-z"}, flags, []string{"--", path})...)
}

func (g *Guard) isInWorkTree(path string) bool {
	return !strings.Contains(path+"/", "/.git/") && enclosingTree(path) != ""
}

// Tracking tells whether the command's git would record a cover over an existing path.
func (g *Guard) Tracking(path string, isDir bool) plan.Tracking {
	if !g.isInWorkTree(path) || !g.job.canWrite(gitDirOf(enclosingTree(path))) {
		return plan.Unrelated
	}
	flags := []string{"--stage"}
	if !isDir { // git records no empty directory
		flags = append(flags, "--others", "--exclude-standard")
	}
	listed, err := g.list(path, flags...)
	switch {
	case err == nil && listed == "":
		g.ignored = append(g.ignored, path)
		return plan.Ignored
	case err != nil || isDir:
		return plan.Recorded
	}
	// A name in the index is not enough. The last command could have added it, or the file may have local secrets.
	sum, err := g.git(enclosingTree(path), "hash-object", "--no-filters", "--", path)
	if err == nil && strings.Contains(listed, " "+strings.TrimSpace(sum)+" 0\t") {
		return plan.Committed
	}
	return plan.Recorded
}

// reviewIndex returns the repositories that a work tree's index names, because `git status` enters these. It warns if
// the index has got a hidden file, as by `git add --force`.
func (g *Guard) reviewIndex(tree string) (inner []string) {
	listed, _ := g.git(tree, "ls-files", "-z", "--stage") // the user's git would fail too
	for entry := range strings.SplitSeq(listed, "\x00") {
		_, name, _ := strings.Cut(entry, "\t")
		path := filepath.Join(tree, name)
		if strings.HasPrefix(entry, "160000 ") {
			inner = append(inner, path)
		} else if slices.Contains(g.ignored, path) {
			g.warn("git now tracks %s. If the command has added that hidden file, git has it as empty", quote.Word(path))
		}
	}
	return inner
}
