package sandbox

import (
	"slices"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/plan"
)

// newTarget returns the writable path to which the name of a protected row leads, if that is no longer the planned
// one. This happens if the user replaces a symbolic link on the way.
func (f *files) newTarget(r *row) (target string, isNew bool) {
	if r.Via == "" || r.Kind == plan.Hidden || r.By == plan.Warn {
		return "", false
	}
	resolution, err := fspath.ResolveIn(f.onHost(""), r.Via) // the command has links of its own in its layers
	if err != nil || resolution.End == r.Path {
		return "", false
	}
	passesPath := slices.ContainsFunc(resolution.Steps, func(step fspath.Step) bool { return step.Path == r.Path })
	if passesPath && r.By != plan.Guard { // apply handles the file at r.Path
		return "", false
	}
	strict := f.command.Strict
	return resolution.End, strict == nil || strict.CanWrite(resolution.End)
}

// guardTarget makes a path from newTarget read-only.
func (r *row) guardTarget(target string) {
	r.warning = plan.HasChanged(r.Via)
	_ = protect(target) // the user gets the warning
}

// withLinks returns a hidden row, and one for each symbolic link in name that stands for the row's whole path. A
// program that saves by rename puts the secret in the link's place.
func withLinks(hidden plan.Row, name string) []plan.Row {
	rows := []plan.Row{hidden}
	resolution, _ := fspath.ResolveLinks(name) // the caller has resolved it
	for _, step := range resolution.Steps {
		if step.IsLink && !isOfSystem(step.Path) && fspath.Resolved(step.Path) == hidden.Path {
			link := hidden
			link.Path = step.Path
			link.IsLink = true
			rows = append(rows, link)
		}
	}
	return rows
}

// holdLink keeps the link to a hidden path open. An overlay then goes on showing the link if the host replaces it.
func (r *row) holdLink() {
	if r.IsLink && !r.isApplied {
		r.link, _ = openPath(r.Path) // else the user gets the row's warning
	}
}
