package sandbox

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/gitguard"
	"mknet/internal/sandbox/secrets"
	"mknet/internal/text/lazyre"
)

var (
	// unneeded variables say where the user's shell has been, or get another value in the sandbox.
	unneeded = []string{"PWD", "OLDPWD", "CDPATH", "_", "SUDO_COMMAND", "HISTFILE", "TMPDIR", "TMP", "TEMP"}
	// programDirs lie directly in an installation.
	programDirs = []string{"bin", "sbin", ".bin", "condabin", "shims"}
	// pathInOptions matches a path as in -I/a, --require=/a or -Wl,-rpath,/a.
	pathInOptions = lazyre.New(`(?:^|[\s:,=]|-[A-Z])((?:\.\.)?/[^\s:,='"]*)`)
)

// given has the users' data that a command may read, apart from its own directories.
type given struct {
	*layout
	searched []string
	shown    []string // symbolic links on the way to these, and the places to which dot entries have moved
	refused  []string // the folders to which only a link or an editable install in the project leads
}

// findGiven follows the flags, the variables, the home's dot entries and the project's git. allowed are the variables
// of --allow-env, and options the words that start a child.
func (c *Command) findGiven(allowed, options []string) *given {
	s := c.Strict
	g := &given{layout: c.findLayout()}
	for _, path := range slices.Concat([]string{c.Env.Get("PWD"), c.Env.Get("HOME")}, s.Given) {
		g.follow(path)
	}
	for _, path := range slices.Concat(s.Revealed, s.Programs, []string{g.home + "/go/bin", g.home + "/go/pkg"}) {
		g.add(g.follow(path))
	}
	for _, path := range slices.Concat(c.pathsOfVariables(allowed), options, pathsIn(strings.Join(options, " "))) {
		path = g.follow(path)
		if info, err := os.Stat(path); err == nil && !info.IsDir() && info.Mode()&0o111 == 0 {
			g.add(path) // a certificate needs no other file of its repository
		} else {
			g.add(g.folderOf(path))
		}
	}
	for _, path := range slices.Concat(s.Named, s.Missing, c.pathsOfPrograms(g.layout), c.pathsOfGit(g.layout)) {
		g.add(g.folderOf(g.follow(path)))
	}
	for _, path := range slices.Concat(linksIn(g.home, "."), linksIn(g.home+"/.config", ""), secrets.Settings(c.Env)) {
		path = g.follow(path)
		if folder := g.folderOf(path); folder != path || gitguard.IsRepository(path) { // such as ~/dotfiles
			g.add(folder)
		} else if g.isData(path) {
			g.shown = append(g.shown, path)
		}
	}
	active := []string{c.Env.Get("VIRTUAL_ENV"), c.Env.Get("CONDA_PREFIX")}
	for _, dir := range append(active, g.project+"/.venv", g.project+"/venv") {
		g.addEditable(dir)
	}
	g.searched = fspath.Outermost(g.searched)
	return g
}

// follow resolves a path, and shows its symbolic links. It returns nothing if a job can have made one of them.
func (g *given) follow(path string) string {
	if path == "" {
		return ""
	}
	resolution, err := fspath.ResolveLinks(path)
	for _, step := range resolution.Steps {
		if step.IsLink && fspath.WithinAny(step.Path, g.own) {
			g.refused = append(g.refused, g.folderOf(resolution.End))
			return ""
		}
		if step.IsLink && g.isData(step.Path) {
			g.shown = append(g.shown, step.Path)
		}
	}
	if err != nil {
		return ""
	}
	return resolution.End
}

// add gives a resolved path to the command, unless that would be the whole home.
func (g *given) add(path string) {
	if !g.isData(path) || fspath.Within(g.home, path) || fspath.WithinAny(path, g.own) {
		return
	}
	if _, err := statOf(path); err == nil {
		g.searched = append(g.searched, path)
	}
}

// folderOf returns the folder into which a path leads: its repository, the installation above its bin, or else the
// path itself. It never widens a path to a folder that holds the project.
func (g *given) folderOf(path string) string {
	if !g.isData(path) {
		return path
	}
	folders := gitguard.TreesAround(g.home, path)
	for _, dir := range []string{path, filepath.Dir(path)} {
		if slices.Contains(programDirs, filepath.Base(dir)) {
			folders = append(folders, filepath.Dir(dir), dir)
		}
	}
	for _, folder := range folders {
		if g.isData(folder) && !fspath.HoldsAny(folder, []string{g.home, g.project}) {
			return folder
		}
	}
	return path
}

// pathsOfVariables leaves out a variable such as TOKEN_FILE, because its file is the secret.
func (c *Command) pathsOfVariables(allowed []string) (paths []string) {
	for _, variable := range c.Env {
		name, value, _ := strings.Cut(variable, "=")
		switch {
		case !strings.Contains(value, "/") && !strings.Contains(value, ".."), slices.Contains(unneeded, name):
		case secrets.IsSecretName(name) && !slices.Contains(allowed, name):
		case value[0] == '-':
			paths = append(paths, pathsIn(value)...)
		default:
			paths = append(paths, filepath.SplitList(value)...)
		}
	}
	for i, path := range paths {
		paths[i], _, _ = strings.Cut(strings.ReplaceAll(path, "/?", "/*"), "/*") // as in CLASSPATH and LUA_PATH
	}
	return slices.DeleteFunc(paths, func(path string) bool {
		isHostOfURL := strings.HasPrefix(path, "//") && !strings.HasPrefix(path, "///")
		return isHostOfURL || !filepath.IsAbs(path) && !strings.HasPrefix(filepath.Clean(path), "..")
	})
}

func pathsIn(options string) (paths []string) {
	if !strings.Contains(options, "/") {
		return nil
	}
	for _, match := range pathInOptions().FindAllStringSubmatch(options, -1) {
		paths = append(paths, match[1])
	}
	return paths
}

// pathsOfPrograms returns the command's program, and the links beside it or in PATH, as from a virtual environment to
// its Python.
func (c *Command) pathsOfPrograms(l *layout) (paths []string) {
	dirs := filepath.SplitList(c.Env.Get("PATH"))
	if len(c.Args) > 0 && strings.Contains(c.Args[0], "/") {
		paths = append(paths, c.Args[0])
		if dir := filepath.Dir(c.Args[0]); slices.Contains(programDirs, filepath.Base(dir)) {
			paths = append(paths, dir)
			dirs = append(dirs, dir)
		}
	}
	for _, dir := range dirs {
		if fspath.Within(dir, l.home) || l.isData(fspath.Resolved(dir)) || dir == "/usr/local/bin" { // others are large
			paths = append(paths, linksIn(dir, "")...)
		}
	}
	return paths
}

// pathsOfGit asks only the outermost work tree for its settings, because a job can have made the others.
func (c *Command) pathsOfGit(l *layout) []string {
	paths := gitguard.Needs(gitguard.Job{Env: c.Env, User: &c.User}, l.project)
	for _, tree := range gitguard.TreesAround(l.home, c.Strict.WorkingDir) {
		paths = append(paths, gitguard.PointedAt([]string{tree + "/.git"})...)
	}
	return paths
}

// linksIn returns the symbolic links in a directory whose names have a prefix.
func linksIn(dir, prefix string) (links []string) {
	for _, e := range fspath.Entries(fspath.Resolved(dir)) {
		if e.Type() == fs.ModeSymlink && strings.HasPrefix(e.Name(), prefix) {
			links = append(links, filepath.Join(dir, e.Name()))
		}
	}
	return links
}
