package sandbox

import (
	"path/filepath"
	"strings"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/text/lazyre"
)

// editablePath matches a line of a .pth file, or a path in the finder that setuptools writes.
var editablePath = lazyre.New(`(?m)^/[^\r\n]*|'/[^'\n]+'`)

// addEditable follows the editable installs of a Python environment. Python skips a closed folder of its path without
// an error, so a result could change in silence. If a job can have written the install, its folder is only named.
func (g *given) addEditable(environment string) {
	if environment == "" {
		return
	}
	for _, python := range fspath.Subdirectories(filepath.Join(fspath.Resolved(environment), "lib")) {
		packages := filepath.Join(python, "site-packages")
		for _, e := range fspath.Entries(packages) {
			if !strings.HasSuffix(e.Name(), ".pth") && !strings.HasPrefix(e.Name(), "__editable__") {
				continue
			}
			for _, path := range editablePath().FindAllString(fspath.ReadSmall(filepath.Join(packages, e.Name())), -1) {
				path = strings.Trim(path, "'")
				if fspath.WithinAny(environment, g.own) || fspath.WithinAny(packages, g.own) {
					g.refused = append(g.refused, g.folderOf(fspath.Resolved(path)))
				} else {
					g.add(g.folderOf(g.follow(path)))
				}
			}
		}
	}
}
