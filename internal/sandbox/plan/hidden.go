package plan

import (
	"fmt"
	"slices"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/text/quote"
)

// addHidden adds a row for each hidden path that the command would see, also for a missing one.
func (p *planner) addHidden() error {
	for _, row := range slices.SortedStableFunc(slices.Values(p.facts.Wanted), byPath) {
		file := p.facts.Files[row.Path]
		area := p.area(row.Path)
		isNoSecret := row.OnlyFile && file.Type == Directory
		if row.Kind != Hidden || isNoSecret || slices.Contains(p.facts.Writable, row.Path) || p.Hides(row.Path) {
			continue
		}
		switch {
		case row.IsLink && (area.Kind == Writable || area.By == Overlay): // the command may put its own file there
			row.By = Warn
		case file.Type == Missing && area.By == CopyBack: // it has a whiteout
			continue
		case file.Type == Missing && area.By == Overlay:
			row.By = Whiteout
			area.leaveOut(file.Gap)
		case file.Type == Missing && area.Kind == Writable && !row.IsStore:
			row.By = Warn // a cover would take a new file of its own from the command
		case file.Git == Committed && row.Preset:
			row.By = Warn
			p.note("%s stays visible, because git has the same text", row.Path)
		case file.Git == Recorded && file.Type == Directory:
			if fspath.HoldsAny(row.Path, p.facts.Writable) {
				return fmt.Errorf("hide %q: git would record its files as deleted\n  -> name no writable path in it", row.Path)
			}
			row.By = Seal
			p.note("%s is hidden, but git tracks it. So git fails if it needs that path", row.Path)
		case file.Git == Committed:
			row.StandIn = file.StandIn
			p.note("%s is hidden, but git tracks it. So the command can still get its text from git", row.Path)
		case file.Git == Recorded:
			row.StandIn = file.StandIn
			p.note("%s is hidden, but git tracks it. So the command gets git's version in its place", row.Path)
		case file.Type == Regular && area.Kind == Writable && row.Preset:
			p.note("%s is hidden, so the command reads and copies it as empty", row.Path)
		default:
			row.Shown = p.shownIn(row.Path)
		}
		if area.Kind == Writable && row.By != Warn {
			row.Via = row.Path
		}
		p.Guards = append(p.Guards, row)
	}
	return nil
}

func (p *planner) note(format, path string) {
	p.Notes = append(p.Notes, fmt.Sprintf(format, quote.Word(path)))
}

// shownIn returns the paths below a hidden directory that the user has named.
func (p *planner) shownIn(dir string) []string {
	named := slices.Concat(p.facts.Writable, p.facts.Shown, p.facts.Passed)
	return fspath.Outermost(slices.DeleteFunc(named, func(path string) bool {
		return path == dir || !fspath.Within(path, dir) || p.facts.Files[path].Type == Missing
	}))
}

// Hides reports whether a private directory or a cover lies over a path of the host.
func (p *Plan) Hides(path string) bool {
	area := p.area(path)
	if area.By == Fresh || area.Path == "" && fspath.Within(path, "/dev") {
		return true
	}
	return slices.ContainsFunc(p.Guards, func(row Row) bool {
		return row.IsCover() && fspath.Within(path, row.Path) && !fspath.WithinAny(path, row.Shown)
	})
}

// IsCover reports whether a row mounts a stand-in over its path.
func (r Row) IsCover() bool { return r.By == Cover || r.By == Seal }
