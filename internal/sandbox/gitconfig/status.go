package gitconfig

import (
	"slices"
	"strings"

	"mknet/internal/text/lazyre"
)

// Setting is an entry of `git config --list`.
type Setting struct{ Name, Value string }

var (
	isOff     = lazyre.New(`(?i)^(false|no|off|0)$`)
	isBoolean = lazyre.New(`(?i)^(true|yes|on|false|no|off|\d*)$`)
	// ofLFS matches the filter that `git lfs install` sets.
	ofLFS = lazyre.New(`^git-lfs (clean -- %f|filter-process( --skip)?)$`)

	cleanFilter = lazyre.New(`^filter\.(.*)\.(clean|process)$`)
	// A partial clone fetches missing objects during any command.
	partialClone = lazyre.New(`^(remote\..*\.(promisor|partialclonefilter)|extensions\.partialclone)$`)
	fetchProgram = lazyre.New(`^(core\.(sshcommand|gitproxy|askpass|alternaterefscommand)|credential\.(.*\.)?helper|` +
		`remote\..*\.(uploadpack|vcs)|protocol\.(.*\.)?allow)$`)
)

// StatusPrograms returns the names of the settings that make `git status` start a program. usesFilter reports whether
// a file of the repository passes through a filter.
func StatusPrograms(settings []Setting, usesFilter func(name string) bool) (names []string) {
	isPartial := slices.ContainsFunc(settings, func(s Setting) bool { return partialClone.MatchString(s.Name) })
	for _, s := range settings {
		if s.startsInStatus(usesFilter) || isPartial && fetchProgram.MatchString(s.Name) {
			names = append(names, s.Name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (s Setting) startsInStatus(usesFilter func(name string) bool) bool {
	if filter := cleanFilter().FindStringSubmatch(s.Name); filter != nil {
		return s.Value != "" && !ofLFS.MatchString(s.Value) && usesFilter(filter[1])
	}
	switch {
	case s.Name == "core.fsmonitor":
		return !isBoolean.MatchString(s.Value) // true selects git's own monitor
	case s.Name == "pager.status":
		return !isOff.MatchString(s.Value)
	case strings.HasPrefix(s.Name, "hook.") && strings.HasSuffix(s.Name, ".event"): // since git 2.54
		return s.Value == "post-index-change"
	}
	return strings.HasPrefix(s.Name, "lfs.extension.") && strings.HasSuffix(s.Name, ".clean")
}
