package gitconfig

import (
	"maps"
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
}

// ofClones are the further settings of `git init` and `git clone`.
var ofClones = map[string]lazyre.Regexp{
	"core.repositoryformatversion": anything,
	"core.filemode":                anything,
	"core.bare":                    anything,
	"core.logallrefupdates":        anything,
	"core.symlinks":                anything,
	"core.ignorecase":              anything,
	"core.sparsecheckout":          anything,
	"core.sparsecheckoutcone":      anything,
	"index.sparse":                 anything,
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
}

// Judge decides which settings of a job cannot make git start a program.
type Judge struct {
	// MayCheckOut reports whether git may write its files to a value of core.worktree.
	MayCheckOut func(path string) bool
}

// allows takes the lines that define the remotes. Without a definition, git takes a remote's name for a path.
func (j Judge) allows(l Line, table map[string]lazyre.Regexp, remotes []Line) bool {
	pattern := l
	if l.Subsection != "" {
		pattern.Subsection = "*"
	}
	values := table[pattern.name()]
	if !l.plain || values == nil || !values.MatchString(l.Value) {
		return false
	}
	switch pattern.name() {
	case "core.worktree":
		return j.MayCheckOut(l.Value)
	case "branch.*.remote", "branch.*.pushremote":
		defines := func(other Line) bool { return other.name() == "remote."+l.Value+".url" }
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
		refused = append(refused, l.name())
		for part := range strings.Lines(l.text) {
			b.WriteString("# " + part)
		}
	}
	return b.String(), slices.Compact(refused)
}

// Merge applies the harmless differences between a job's first and last copy to the user's text. It names the others.
func (j Judge) Merge(users, first, last string) (_ string, refused []string) {
	lines := Parse(users)
	before := byName(Parse(first))
	after := byName(Parse(last))
	names := slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after))
	slices.Sort(names)
	var added []Line
	// If a removal is refused, no change comes back. Half of a `git remote remove` would break the remote.
	var refusedRemoval bool
	changed := map[string]bool{}
	spoilt := map[string]bool{} // by header; half of a branch's settings would break it
	for _, name := range slices.Compact(names) {
		if slices.EqualFunc(before[name], after[name], func(a, b Line) bool { return a.text == b.text }) {
			continue
		}
		judged := after[name]
		if len(judged) == 0 {
			judged = before[name]
		}
		if slices.ContainsFunc(judged, func(l Line) bool { return !j.allows(l, everyday, lines) }) {
			refused = append(refused, name)
			refusedRemoval = refusedRemoval || len(after[name]) == 0
			if judged[0].Subsection != "" {
				spoilt[judged[0].header()] = true
			}
			continue
		}
		changed[name] = true
		added = append(added, after[name]...)
	}
	if len(changed) == 0 || refusedRemoval {
		return users, refused
	}
	isSpoilt := func(l Line) bool { return spoilt[l.header()] }
	lines = slices.DeleteFunc(lines, func(l Line) bool { return changed[l.name()] && !l.isHeader() && !isSpoilt(l) })
	added = slices.DeleteFunc(added, isSpoilt)
	return format(lines, added), refused
}

func byName(lines []Line) map[string][]Line {
	settings := map[string][]Line{}
	for _, l := range lines {
		if !l.isStructure() {
			settings[l.name()] = append(settings[l.name()], l)
		}
	}
	return settings
}

// format leaves out empty sections.
func format(lines, added []Line) string {
	var b strings.Builder
	for i, l := range lines {
		isEmptySection := l.isHeader() && l.plain && (i+1 == len(lines) || lines[i+1].isHeader())
		if !isEmptySection {
			b.WriteString(strings.TrimSuffix(l.text, "\n") + "\n")
		}
	}
	if strings.HasSuffix(b.String(), "\\\n") { // else the next header would continue that line
		b.WriteString("\n")
	}
	for i, l := range added {
		if i == 0 || l.header() != added[i-1].header() {
			b.WriteString(l.header())
		}
		b.WriteString(strings.TrimSuffix(l.text, "\n") + "\n")
	}
	return b.String()
}
