package plan

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"mknet/internal/sandbox/fspath"
)

// planner holds a Plan while For builds it.
type planner struct {
	facts Facts
	Plan
}

// For returns the rows of a command. It changes nothing, also not its argument.
func For(facts Facts) (Plan, error) {
	if !facts.Strict {
		return Plan{Guards: slices.Concat(facts.Lists, facts.Stores)}, nil
	}
	facts.Wanted = slices.Concat(facts.Wanted, facts.Stores)
	p := planner{facts: facts}
	p.addLayers()
	p.addReadOnly()
	p.addInnerMounts()
	if err := p.addWritable(); err != nil {
		return Plan{}, err
	}
	p.addRepositories()
	p.addShelters()
	p.addHidden()
	p.addGuards()
	slices.SortStableFunc(p.Mounts, byPath)
	return p.Plan, nil
}

// ErrMissing returns the error for a writable path that no layer can make.
func ErrMissing(path string) error { return fmt.Errorf("%q does not exist: make it first", path) }

func byPath(a, b Row) int { return strings.Compare(a.Path, b.Path) }

// area returns the innermost of the Mounts that holds a path.
func (p *Plan) area(path string) *Row {
	found := &Row{Kind: ReadOnly}
	for i, row := range p.Mounts {
		if fspath.Within(path, row.Path) && len(row.Path) >= len(found.Path) {
			found = &p.Mounts[i]
		}
	}
	return found
}

func (p *planner) isWritable(path string) bool { return fspath.WithinAny(path, p.facts.Writable) }

func (f File) takesOverlay() bool { return f.Type == Directory && f.IsUsers && !f.Refuses }

// IsFolder reports whether a path belongs to the user's own entries of a home, which take no temporary changes. The
// others are the dot entries, and Go's directory.
func IsFolder(home, path string) bool {
	rest, isInHome := strings.CutPrefix(path, home+"/")
	return home != "" && isInHome && !strings.HasPrefix(rest, ".") && !fspath.Within(rest, "go")
}

// addLayers adds /tmp, the home, and each directory of a tool that lies elsewhere.
func (p *planner) addLayers() {
	if !p.isWritable(p.facts.Tmp) {
		p.Mounts = append(p.Mounts, Row{Path: p.facts.Tmp, Kind: Layered, By: Fresh, Layer: "tmp"})
	}
	for _, row := range p.facts.Homes {
		file := p.facts.Files[row.Path]
		area := p.area(row.Path)
		isAtUsualPlace := row.Path == area.Path || area.Layer+strings.TrimPrefix(row.Path, area.Path) == row.Layer
		switch {
		case p.isWritable(row.Path) || area.By == Overlay && isAtUsualPlace:
			continue
		case file.takesOverlay():
		case area.By == Overlay && !IsFolder(p.facts.Homes[0].Path, row.Path):
			continue
		case file.IsUsers && row.Variable == "HOME": // it stays read-only, because an empty one would lack the settings
			continue
		default:
			row.By = Fresh
			row.Path = OwnDir + "/" + row.Variable
		}
		p.Mounts = append(p.Mounts, row)
	}
}

// addReadOnly adds the paths at which the command gets the host's own files in place of a layer.
func (p *planner) addReadOnly() {
	for _, row := range slices.SortedStableFunc(slices.Values(p.facts.Wanted), byPath) {
		area := p.area(row.Path)
		isInLayer := area.By == Overlay && area.Path != row.Path && !p.isWritable(row.Path)
		if row.By == Bind && isInLayer && p.facts.Files[row.Path].Type != Missing {
			p.Mounts = append(p.Mounts, row)
		}
	}
	for _, path := range p.facts.Passed {
		if !p.isWritable(path) && p.area(path).Path != path {
			p.Mounts = append(p.Mounts, Row{Path: path, Kind: ReadOnly, By: Bind})
		}
	}
}

// addInnerMounts adds the host's mounts below an overlay, which does not show them by itself.
func (p *planner) addInnerMounts() {
	for _, path := range slices.Sorted(slices.Values(p.facts.Mounts)) {
		area := p.area(path)
		file := p.facts.Files[path]
		switch {
		case area.By != Overlay || area.Path == path || p.isWritable(path) || file.Type == Missing:
		case file.takesOverlay() && (area.Variable != "HOME" || !IsFolder(area.Path, path)):
			layer := area.Layer + strings.TrimPrefix(path, area.Path)
			p.Mounts = append(p.Mounts, Row{Path: path, Kind: Layered, By: Overlay, Layer: layer})
		default:
			p.Mounts = append(p.Mounts, Row{Path: path, Kind: ReadOnly, By: Bind})
		}
	}
}

// addWritable adds the outermost writable paths. A mount of an inner one would stop rename(2) and rmdir(2). For the
// same reason a file in an overlay gets no mount: programs save it by a rename.
func (p *planner) addWritable() error {
	for _, path := range fspath.Outermost(p.facts.Writable) {
		row := Row{Path: path, Kind: Writable, By: Bind, Via: path}
		area := p.area(path)
		file := p.facts.Files[path]
		isPlain := file.Type == Regular && file.IsUsers && !file.Refuses && !slices.Contains(p.facts.Mounts, path)
		isCovered := slices.ContainsFunc(p.facts.Wanted, func(other Row) bool {
			dir := filepath.Dir(path)
			return other.Kind == Hidden && fspath.Within(dir, other.Path) && !fspath.WithinAny(dir, other.Shown)
		})
		switch {
		case file.Type == Missing && area.By != Overlay:
			return ErrMissing(path)
		case file.Type == Missing:
			row.By = CopyBack
			area.leaveOut(file.Gap) // else files that the host makes there would pass for the command's
		case isPlain && area.By == Overlay && !isCovered:
			row.By = CopyBack
		}
		p.Mounts = append(p.Mounts, row)
	}
	return nil
}

// addRepositories adds the read-only Git directories in the writable paths, and the named paths inside these. A mount
// on a directory outlasts the user's saves, so it needs no guard.
func (p *planner) addRepositories() {
	for _, row := range slices.SortedStableFunc(slices.Values(p.facts.Wanted), byPath) {
		if row.By == Cache && p.area(row.Path).Kind != Writable && p.facts.Files[row.Path].takesOverlay() {
			row.By = Overlay
			p.Mounts = append(p.Mounts, row)
		}
		if row.By != Bind || row.Via == "" || p.area(row.Path).Kind != Writable {
			continue
		}
		p.Mounts = append(p.Mounts, row)
		for _, path := range p.facts.Writable {
			if path != row.Path && fspath.Within(path, row.Path) {
				p.Mounts = append(p.Mounts, Row{Path: path, Kind: Writable, By: Bind, Via: path})
			}
		}
	}
}

func (r *Row) leaveOut(path string) { r.Whiteouts = fspath.Outermost(append(r.Whiteouts, path)) }
