package gitguard

import (
	"context"
	"crypto/sha1"
	"crypto/sha256"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/text/quote"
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

// entriesOf returns the lines of `git ls-files --stage` by their paths.
func entriesOf(tree, listed string) map[string]string {
	entries := map[string]string{}
	for entry := range strings.SplitSeq(listed, "\x00") {
		if _, name, found := strings.Cut(entry, "\t"); found {
			entries[filepath.Join(tree, name)] = entry
		}
	}
	return entries
}

// reviewIndex returns the repositories that a work tree's index names, because `git status` enters these. It fails
// the run if git has taken a stand-in for the host's file, as `git add --force` and `git commit DIRECTORY` can.
func (g *Guard) reviewIndex(tree string) (inner []string) {
	listed, err := g.git(tree, "ls-files", "-z", "--stage")
	if err != nil {
		g.warn("git cannot read the index of %q (%v), so run has not looked for new repositories there", tree, err)
		return nil
	}
	entries := entriesOf(tree, listed)
	var wrong []string
	for path, entry := range entries {
		if strings.HasPrefix(entry, "160000 ") {
			inner = append(inner, path)
		} else if fspath.WithinAny(path, g.standIns) && !g.isOnHost(path, entry) {
			wrong = append(wrong, path)
		}
	}
	for _, path := range g.sealed {
		if entries[path] == "" && enclosingTree(path) == tree && unix.Faccessat(g.job.Host, "."+path, unix.F_OK, 0) == nil {
			wrong = append(wrong, path)
		}
	}
	for path, first := range g.covered {
		hasMoved := entries[path] != "" && entries[path] != first && enclosingTree(path) == tree
		if !hasMoved || g.isOnHost(path, entries[path]) {
			continue
		}
		mayBeUsers := g.hasChanged(g.onHost(path)) // the user can have staged one version, and saved another
		if !mayBeUsers || g.isCover(tree, path, entries[path]) {
			wrong = append(wrong, path)
		}
	}
	if len(wrong) > 0 {
		slices.Sort(wrong)
		g.errs = append(g.errs, fmt.Errorf("git has recorded a change to %s, of which the command had only a stand-in\n"+
			"  -> your own file does not have that change: look at git diff before you commit or push", quote.Some(wrong)))
	}
	return inner
}

// isCover reports whether the entry of a hidden file in the index has the text of its cover.
func (g *Guard) isCover(tree, path, entry string) bool {
	object, err := g.git(tree, "hash-object", "--no-filters", "--", path)
	return err == nil && strings.Contains(entry, " "+strings.TrimSpace(object)+" ")
}

// onHost returns a path that leads to the host's file, whatever covers it.
func (g *Guard) onHost(path string) string {
	return fmt.Sprintf("/proc/self/fd/%d%s", g.job.Host, path)
}

// isOnHost reports whether the host's file has the text of its entry in the index.
func (g *Guard) isOnHost(path, entry string) bool {
	text, isWhole := fspath.ReadPlain(g.job.Host, "."+path)
	return isWhole && isBlobOf(entry, text)
}

// isBlobOf reports whether a line of `git ls-files --stage` has the object name of a text, in either format.
func isBlobOf(entry, text string) bool {
	blob := fmt.Appendf(nil, "blob %d\x00%s", len(text), text)
	head, _, _ := strings.Cut(entry, "\t")
	return strings.HasSuffix(head, fmt.Sprintf(" %x 0", sha1.Sum(blob))) ||
		strings.HasSuffix(head, fmt.Sprintf(" %x 0", sha256.Sum256(blob)))
}
