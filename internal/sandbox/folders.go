package sandbox

import (
	"io/fs"
	"path/filepath"
	"slices"
	"strings"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/gitguard"
	"mknet/internal/sandbox/plan"
)

var (
	// systemDirs stay visible. Each other directory in / has users' data.
	systemDirs = strings.Fields("/bin /boot /dev /etc /gnu /lib /lib32 /lib64 /libx32 /nix /opt /proc /run /sbin " +
		"/snap /sys /tmp /usr /usr/local /var")
	// projectDirs belong to the system, but users keep projects there. All of one is data if the project lies in it.
	projectDirs = []string{"/opt", "/usr/local/src", "/usr/src", "/var/www"}
	// sharedInHome have the files of many programs, so they stay visible even around a project.
	sharedInHome = []string{".cache", ".config", ".local", ".local/share", ".local/state"}
)

// layout tells users' data from the system's directories and the home's dot entries. It looks only at the entries of
// the home and of projectDirs, and at those beside the way to the project.
type layout struct {
	home, project string
	own           []string // the project's work trees, and the writable directories
	split         []string // folders of the home that need their overlay, so that no cover may replace them
	entries       func(dir string) []fs.DirEntry

	data  []string // each of these is given or hidden
	files []string // the other files on the way
	tools []string // dot directories, such as ~/.nvm
}

// addEntries sorts the entries of a directory that stays visible.
func (l *layout) addEntries(dir string) {
	for _, e := range l.entries(dir) {
		path := filepath.Join(dir, e.Name())
		isOnWay := fspath.Within(l.project, path)
		switch {
		case path == l.home || path == "/tmp" || path == "/dev" || fspath.WithinAny(path, l.own):
		case e.Type() == fs.ModeSymlink || !e.IsDir() && !l.isInFolder(path):
			l.files = append(l.files, path)
		case fspath.HoldsAny(path, l.split) && l.isInFolder(path):
			l.addEntries(path)
		case l.hasData(path, isOnWay):
			l.data = append(l.data, path)
		case isOnWay:
			l.addEntries(path)
		case dir == l.home:
			l.tools = append(l.tools, path)
		}
	}
}

// isInFolder reports whether a path lies in the home, but in none of its dot entries.
func (l *layout) isInFolder(path string) bool {
	rest, isInHome := strings.CutPrefix(path, l.home+"/")
	return isInHome && !strings.HasPrefix(rest, ".")
}

// hasData reports whether an entry of a visible directory has users' data.
func (l *layout) hasData(path string, isOnWay bool) bool {
	name, isInHome := strings.CutPrefix(path, l.home+"/")
	switch {
	case l.isInFolder(path) || isOnWay && slices.Contains(projectDirs, path) || filepath.Dir(path) == "/var/www":
		return true
	case slices.Contains(systemDirs, path) || isInHome && slices.Contains(sharedInHome, name):
		return false
	case isInHome && filepath.Dir(path) == l.home: // a tool such as an agent keeps its worktrees further down
		return path == filepath.Dir(l.project)
	case isInHome:
		return isOnWay || gitguard.IsRepository(path)
	}
	return filepath.Dir(path) == "/" || !isOfRoot(path) || gitguard.IsRepository(path)
}

// isData reports whether a path is users' data. A dot entry is none, although /home is.
func (l *layout) isData(path string) bool {
	return l.isInFolder(path) || slices.ContainsFunc(l.data, func(dir string) bool {
		return fspath.Within(path, dir) && fspath.Within(path, l.home) == fspath.Within(dir, l.home)
	})
}

func isOfRoot(path string) bool {
	s, err := statOf(path)
	return err == nil && s.Uid == 0
}

// findLayout divides the host's directories for a command.
func (c *Command) findLayout() *layout {
	s := c.Strict
	l := &layout{home: fspath.Resolved(c.Env.Get("HOME")), project: s.WorkingDir}
	if l.home == "/" || !filepath.IsAbs(l.home) || fspath.WithinAny(l.home, systemDirs) && isOfRoot(l.home) {
		l.home = "/nonexistent" // as /usr/sbin is for the user daemon
	}
	trees := gitguard.TreesAround(l.home, s.WorkingDir)
	l.own = fspath.Outermost(slices.Concat(s.Writable, trees))
	for _, tree := range trees {
		l.project = tree
	}
	l.split = []string{l.home + "/go"} // Go must be able to make bin and pkg
	for _, path := range slices.Concat(s.Writable, s.Missing) {
		if describe(path, c.User.Uid).Type != plan.Directory { // it is copied back
			l.split = append(l.split, fspath.Nearest(filepath.Dir(path)))
		}
	}
	l.entries = func(dir string) (entries []fs.DirEntry) {
		entries = fspath.Entries(dir)
		if entries == nil { // NFS and FUSE can refuse root
			_ = c.asUserAside(func() { entries = fspath.Entries(dir) }) // the search reports this error
		}
		return entries
	}
	l.addEntries("/")
	l.addEntries(l.home)
	for _, dir := range projectDirs {
		if !fspath.Within(l.project, dir) && dir != l.home && fspath.Resolved(dir) == dir {
			l.addEntries(dir)
		}
	}
	return l
}

// hiddenRows returns a row for each part of users' data that is not visible as a whole.
func (l *layout) hiddenRows(visible []string) (rows []plan.Row) {
	for _, path := range l.data {
		if fspath.WithinAny(path, visible) {
			continue
		}
		row := plan.Row{Path: path, Kind: plan.Hidden, By: plan.Cover, Preset: true, IsClosed: true, IsData: true}
		isElsewhere := func(other string) bool { return !fspath.Within(other, path) }
		row.Shown = fspath.Outermost(slices.DeleteFunc(slices.Concat(visible, l.own, []string{l.home}), isElsewhere))
		rows = append(rows, row)
	}
	return rows
}
