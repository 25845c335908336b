package gitguard

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	"mknet/internal/job/workload"
	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/plan"
	"mknet/internal/text/lazyre"
)

// A hidden file that git tracks gets a filter, which answers with the version in the index. So git finds the file
// unchanged whatever covers it. The file's attributes also hold in other worktrees, where it can be a real one. Only
// its mode tells, because root in a child passes `test -w` for each file.
const (
	hiddenAttributes = " filter=mknet-hidden -text -ident -working-tree-encoding"
	hiddenFilter     = `if [ -n "$(find ./%f -maxdepth 0 -perm -200)" ]; then cat; ` +
		"else git cat-file blob :0:%f 2>/dev/null || git cat-file blob HEAD:%f; fi"
)

// indexedSize matches a file's size in the output of `git ls-files --debug`. It differs from the size of the object
// if git converts the file.
var indexedSize = lazyre.New(`\n  size: ([1-9]\d*)\s`)

// Tracking tells what the command's git knows of an existing hidden path. For a tracked file it also describes a
// stand-in that git finds unchanged.
func (g *Guard) Tracking(path string, isDir bool) (plan.Tracking, plan.StandIn) {
	tree := enclosingTree(path)
	if !g.isInWorkTree(path) || !g.job.canWrite(gitDirOf(tree)) || fspath.WithinAny(gitDirOf(tree), g.job.Hidden) {
		return plan.Unrelated, plan.StandIn{}
	}
	flags := []string{"--stage"}
	if !isDir { // git records no empty directory
		flags = append(flags, "--others", "--exclude-standard")
	}
	listed, err := g.list(path, flags...)
	switch {
	case err == nil && listed == "":
		g.standIns = append(g.standIns, path)
		return plan.Ignored, plan.StandIn{}
	case err == nil && listed == strings.TrimPrefix(path, tree+"/")+"\x00": // an untracked file has only its name
		g.addRule(path, "exclude", "")
		g.standIns = append(g.standIns, path)
		return plan.Ignored, plan.StandIn{}
	}
	if isDir {
		g.sealed = slices.AppendSeq(g.sealed, maps.Keys(entriesOf(tree, listed)))
		return plan.Recorded, plan.StandIn{}
	}
	standIn := plan.StandIn{Size: g.sizeInIndex(tree, path), IsProgram: strings.HasPrefix(listed, "100755 ")}
	if g.isOnHost(path, listed) { // the name is not enough, because the file may have local secrets
		return plan.Committed, standIn
	}
	standIn.IsIndexed = true
	return plan.Recorded, standIn
}

// sizeInIndex returns the size that git expects of an unchanged file.
func (g *Guard) sizeInIndex(tree, path string) int64 {
	var text string
	details, _ := g.list(path, "--debug") // its format can change
	if match := indexedSize().FindStringSubmatch(details); match != nil {
		text = match[1]
	} else {
		text, _ = g.git(tree, "cat-file", "-s", indexedObject(tree, path)) // an unmerged file has no such version
	}
	size, _ := strconv.ParseInt(strings.TrimSpace(text), 10, 64)
	return size
}

func indexedObject(tree, path string) string { return ":0:" + strings.TrimPrefix(path, tree+"/") }

// IndexedText returns the version of a file in the index, or nothing. Call it after the covers are mounted, because an
// earlier command can have pointed the repository at the objects of a hidden one.
func (g *Guard) IndexedText(path string) string {
	tree := enclosingTree(path)
	text, _ := g.git(tree, "cat-file", "blob", indexedObject(tree, path)) // the filter also serves for blank lines
	return text
}

// KeepUnchanged makes the command's git take the cover of a tracked file for the version in the index.
func (g *Guard) KeepUnchanged(path string) {
	listed, _ := g.list(path, "--stage") // Tracking has just done that
	g.covered[path] = entriesOf(enclosingTree(path), listed)[path]
	g.addRule(path, "attributes", hiddenAttributes)
}

// WithFilter defines the filter of KeepUnchanged in the command's variables, as `git -c` does. The documented
// GIT_CONFIG_KEY_0 would make git fail under each program that drops variables with KEY in their names.
func (g *Guard) WithFilter(env workload.Environment) workload.Environment {
	const variable = "GIT_CONFIG_PARAMETERS"
	if len(g.covered) == 0 {
		return env
	}
	return env.With(variable, strings.TrimSpace(env.Get(variable)+" 'filter.mknet-hidden.clean="+hiddenFilter+"'"))
}

// addRule adds a line about a path to the command's copy of a file in the directory info of its repository.
func (g *Guard) addRule(path, file, rest string) {
	tree := enclosingTree(path)
	literal := strings.NewReplacer(`\`, `\\`, `*`, `\*`, `?`, `\?`, `[`, `\[`,
		" ", "[[:space:]]", "\t", "[[:space:]]", "\r", "[[:space:]]", "\n", "[[:space:]]")
	if dir := fspath.Resolved(commonDir(gitDirOf(tree))); isGitDir(dir) {
		g.rules[dir+"/info/"+file] += "\n" + literal.Replace(strings.TrimPrefix(path, tree)) + rest + "\n"
	}
}

// RuleRows returns the rows that keep placeholders and hidden files out of commits. Call it after Rows, Tracking and
// KeepUnchanged.
func (g *Guard) RuleRows() (rows []plan.Row) {
	for _, path := range slices.Sorted(maps.Keys(g.rules)) {
		if row := copyInPlace(path); row.Path == path { // the last command may have left a link there
			rows = append(rows, row)
		}
	}
	return rows
}
