package gitconfig

import (
	"slices"
	"strings"

	"mknet/internal/lazyre"
)

var (
	anything = lazyre.New(``)
	// noProgram is a URL or a path that names neither an option of ssh nor a helper, as ext::COMMAND does.
	noProgram = lazyre.New(`^((https?|ssh|git|file)://[^-]|[\w./][^:]*(:[^:/]|:/[^/]|$))`)
)

// everyday are the settings that a job may change in a repository of the user, with their values. The star is a
// subsection.
var everyday = map[string]lazyre.Regexp{
	"branch.*.merge":              anything,
	"branch.*.description":        anything,
	"branch.*.rebase":             anything,
	"branch.*.remote":             anything, // see allows
	"branch.*.pushremote":         anything,
	"submodule.*.url":             noProgram,
	"submodule.*.active":          anything,
	"submodule.*.update":          lazyre.New(`^(checkout|merge|rebase|none)$`),
	"submodule.active":            anything,
	"core.worktree":               anything, // see allows
	"user.name":                   anything,
	"user.email":                  anything,
	"lfs.repositoryformatversion": anything,

	// `git sparse-checkout` has removed files, and git must know why.
	"core.sparsecheckout":          anything,
	"core.sparsecheckoutcone":      anything,
	"index.sparse":                 anything,
	"core.repositoryformatversion": lazyre.New(`^1$`),
	"extensions.worktreeconfig":    lazyre.New(`^true$`), // see allows
}

// ofClones are the further settings of `git init` and `git clone`.
var ofClones = map[string]lazyre.Regexp{
	"core.repositoryformatversion": anything,
	"core.filemode":                anything,
	"core.bare":                    anything,
	"core.logallrefupdates":        anything,
	"core.symlinks":                anything,
	"core.ignorecase":              anything,
	"extensions.objectformat":      anything,
	"extensions.refstorage":        anything,
	"extensions.relativeworktrees": anything,
	"extensions.worktreeconfig":    anything,
	"remote.*.url":                 noProgram,
	"remote.*.fetch":               anything,
	"remote.*.tagopt":              anything,
	"remote.*.mirror":              anything,
	"remote.*.promisor":            anything,
	"remote.*.partialclonefilter":  anything,
	"filter.*.required":            anything, // with it, git fails rather than store a file without its filter
}

// Judge decides which settings of a job cannot make git start a program.
type Judge struct {
	// MayCheckOut reports whether git may write its files to a value of core.worktree.
	MayCheckOut func(path string) bool
	// HasUnsafeWorktree is true if git must not begin to read the files config.worktree.
	HasUnsafeWorktree bool
}

// allows takes the lines that define the remotes. Without a definition, git takes a remote's name for a path.
func (j Judge) allows(l Line, table map[string]lazyre.Regexp, remotes []Line) bool {
	pattern := l
	if l.Subsection != "" {
		pattern.Subsection = "*"
	}
	values := table[pattern.Name()]
	if !l.plain || values == nil || !values.MatchString(l.Value) {
		return false
	}
	switch pattern.Name() {
	case "core.worktree":
		return j.MayCheckOut(l.Value)
	case "extensions.worktreeconfig":
		return !j.HasUnsafeWorktree
	case "branch.*.remote", "branch.*.pushremote":
		defines := func(other Line) bool { return other.Name() == "remote."+l.Value+".url" }
		return l.Value == "." || slices.ContainsFunc(remotes, defines)
	}
	return true
}

// Disarm turns each setting of a job's own repository into a comment, unless it is harmless. It names these settings.
func (j Judge) Disarm(text string) (_ string, refused []string) {
	lines := Parse(text)
	var b strings.Builder
	for _, l := range lines {
		if l.isStructure() || j.allows(l, everyday, lines) || j.allows(l, ofClones, lines) {
			b.WriteString(l.text)
			continue
		}
		refused = append(refused, l.Name())
		for part := range strings.Lines(l.text) {
			b.WriteString("# " + part)
		}
	}
	return b.String(), slices.Compact(refused)
}
