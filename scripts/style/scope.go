package main

import (
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// baseline is the last commit without this check. Its lines stay as they are until a change touches them.
const baseline = "07b2a2ba"

// writtenOut has the directories in which the older lines follow the rules too.
var writtenOut = []string{
	"internal/child",
	"internal/job",
	"internal/link",
	"internal/sandbox",
	"internal/text",
	"internal/wakeup",
	"mknetd/internal/daemon",
	"mknetd/internal/engine",
	"mknetd/internal/host",
	"mknetd/internal/flows/advice",
	"mknetd/internal/commands/run",
	"mknetd/internal/commands/subcmd",
	"scripts/style",
}

var errNoHistory = errors.New("this copy lacks the git history")

// scope is the part of the repository that must follow the rules.
type scope struct {
	whole   []string         // files and directories
	changed map[string][]int // line numbers, by file
}

func (s scope) has(path string, line int) bool {
	for _, top := range s.whole {
		below, err := filepath.Rel(top, path)
		if err == nil && filepath.IsLocal(below) {
			return true
		}
	}
	return slices.Contains(s.changed[path], line)
}

// changedSince returns the lines of the work tree that a commit did not have. A renamed file keeps its old lines,
// also if most of it has changed since.
func changedSince(commit string) (scope, error) {
	if _, err := git("cat-file", "-e", commit+"^{commit}"); err != nil {
		return scope{}, fmt.Errorf("%w: %w", errNoHistory, err)
	}
	// Unlike `git diff`, diff-index prints the same with each user's settings.
	diff, err := git("diff-index", "--unified=0", "--find-renames=20%", "-l0", commit, "--", "*.go")
	if err != nil {
		return scope{}, err
	}
	untracked, err := git("ls-files", "--others", "--exclude-standard", "--", "*.go")
	if err != nil {
		return scope{}, err
	}
	files := strings.FieldsFunc(untracked, func(r rune) bool { return r == '\n' })
	return scope{whole: files, changed: addedLines(diff)}, nil
}

var hunkHeader = regexp.MustCompile(`^@@ \S+ \+(\d+)`)

// addedLines reads a unified diff that has no context lines.
func addedLines(diff string) map[string][]int {
	added := map[string][]int{}
	var path string
	var next int
	for line := range strings.Lines(diff) {
		header := hunkHeader.FindStringSubmatch(line)
		switch {
		case strings.HasPrefix(line, "+++ "):
			path = strings.TrimSpace(strings.TrimPrefix(line, "+++ b/"))
		case header != nil:
			next, _ = strconv.Atoi(header[1]) // the pattern takes only digits
		case strings.HasPrefix(line, "+"):
			added[path] = append(added[path], next)
			next++
		}
	}
	return added
}

func git(args ...string) (string, error) {
	var complaint strings.Builder
	cmd := exec.Command("git", append([]string{"-c", "core.quotePath=false"}, args...)...)
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("git %s: %w: %s", args[0], err, strings.TrimSpace(complaint.String()))
	}
	return string(out), nil
}
