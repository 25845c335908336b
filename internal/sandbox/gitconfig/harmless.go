package gitconfig

import (
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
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

// ofClones are the further settings with a text as their value that a job's own repository usually has.
var ofClones = map[string]lazyre.Regexp{
	"core.autocrlf":               anything,
	"core.eol":                    anything,
	"core.sharedrepository":       anything,
	"extensions.objectformat":     anything,
	"extensions.refstorage":       anything,
	"remote.*.url":                noProgram,
	"remote.*.pushurl":            noProgram,
	"remote.*.fetch":              anything,
	"remote.*.push":               anything,
	"remote.*.tagopt":             anything,
	"remote.*.partialclonefilter": anything,
	"remote.*.gh-resolved":        anything,
	"branch.*.vscode-merge-base":  anything,
	"http.*.extraheader":          anything,
	"lfs.*.access":                anything,
	"init.defaultbranch":          anything,
	"merge.conflictstyle":         anything,
	"merge.ff":                    anything,
	"pull.ff":                     anything,
	"pull.rebase":                 anything,
	"push.default":                anything,
	"user.signingkey":             anything,
}

var (
	flagOrNumber = lazyre.New(`^(true|false|\d+[kmg]?)$`)
	// noSwitch matches the keys for which git takes even such a value as a file's name, and those of its own checks.
	noSwitch = lazyre.New(`(path|dir|file|worktree|remote|url)$|verify|fsck|protect`)
)

// isSwitch reports whether a setting only turns a feature of git on or off, or sets a limit.
func (l Line) isSwitch() bool {
	return l.plain && flagOrNumber.MatchString(l.Value) && !noSwitch.MatchString(l.Key)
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
		if l.isStructure() || l.isSwitch() || j.allows(l, everyday, lines) || j.allows(l, ofClones, lines) {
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
