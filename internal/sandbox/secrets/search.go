package secrets

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/plan"
	"mknet/internal/text/lazyre"
)

var (
	// settingsFile also matches an editor's copies.
	settingsFile = lazyre.New(`^#?\.env(rc)?([-._].+|[~#])?$|\.(env|tfvars)(\.(json|local|bak|swp)|~)?$`)
	template     = lazyre.New(`(^|[-._])(example|sample|template|dist|defaults|schema)\b`)
	// toolSettings are redacted like the settings in the home, because their tools ignore a file that is closed.
	toolSettings = []string{".npmrc", ".yarnrc.yml", ".pypirc", "go.env"}
	// secretEnds end the names of files that are secrets as a whole.
	secretEnds = []string{".tfstate", ".tfstate.backup", ".netrc", ".p12", ".pfx", ".jks", ".keystore"}
	// keyEnds end the names of files that may be private keys.
	keyEnds    = []string{".pem", ".key", ".p8", ".ppk", ".asc", "_rsa", "_dsa", "_ecdsa", "_ed25519"}
	privateKey = lazyre.New(`-----BEGIN [A-Z ]*PRIVATE KEY|^PuTTY-User-Key-File|AGE-SECRET-KEY-1`)
)

// downloads has the names of the directories that a package manager fills, with patterns for its own files there.
// Other people's fixtures would stop each start. A marker alone does not count, because a job can plant one anywhere.
var downloads = map[string][]string{
	".git": {"HEAD"},
	"node_modules": {
		".package-lock.json", ".modules.yaml", ".yarn-integrity", ".yarn-state.yml", "../bun.lock*", "npm/package.json",
	},
	"vendor":        {"modules.txt", "composer/installed.json", "*/.cargo-checksum.json"},
	"site-packages": {"*.dist-info/RECORD"},
	"mod":           {"cache/download"},          // Go
	"go-build":      {"trim.txt"},                // Go
	"registry":      {"cache/index.crates.io-*"}, // cargo
	"gems":          {"../specifications/*.gemspec"},
	"pkgs":          {"urls.txt"},                 // conda
	"Cellar":        {"*/*/INSTALL_RECEIPT.json"}, // Homebrew
	"modules":       {"../../.terraform/modules/modules.json"},
}

// Search collects the files of projects that can have secrets. Use it with the user's rights.
type Search struct {
	WorkingDir string
	Roots      []string // each of these gets its own search, even in a download
	Trees      []string // the directories that may be repositories

	found []plan.Row
}

// AddTree looks at a file, or into a directory at any depth.
func (s *Search) AddTree(path string) {
	if isDownload(path) && !slices.Contains(s.Roots, path) {
		return
	}
	entries := fspath.Entries(path)
	if entries == nil {
		entries = fspath.Entries(s.reachable(path))
		s.AddFile(path)
	}
	for _, e := range entries {
		name := e.Name()
		if name == ".git" || name == "HEAD" {
			s.Trees = append(s.Trees, path)
		}
		if !e.IsDir() {
			s.addFile(path, name)
		} else if dir := filepath.Join(path, name); !slices.Contains(s.Roots, dir) {
			s.AddTree(dir)
		}
	}
}

// AddFile looks at one file.
func (s *Search) AddFile(path string) { s.addFile(filepath.Split(path)) }

func (s *Search) addFile(dir, name string) {
	row := func() plan.Row { return projectRow(s.reachable(filepath.Join(dir, name))) }
	maySetValues := strings.Contains(name, ".env") || strings.Contains(name, ".tfvars") // spares most names the patterns
	switch {
	case slices.Contains(toolSettings, name):
		s.found = append(s.found, ifSecret(row())...)
	case maySetValues && (settingsFile.MatchString(name) || template.MatchString(name)):
		settings := row()
		settings.IsSettings = true
		settings.IsDoubtful = template.MatchString(name) // its secrets are most likely made up
		s.found = append(s.found, settings)
	case hasEnd(name, secretEnds) || mayBeKey(name) && isKey(row().Path):
		s.found = append(s.found, row())
	}
}

func hasEnd(name string, ends []string) bool {
	return slices.ContainsFunc(ends, func(end string) bool { return strings.HasSuffix(name, end) })
}

// mayBeKey selects the files that are worth a read.
func mayBeKey(name string) bool {
	isData := slices.Contains([]string{"", ".txt", ".json", ".bak"}, filepath.Ext(name))
	hasHint := isData && (strings.HasPrefix(name, "id_") || strings.Contains(strings.ToLower(name), "key"))
	return hasHint || hasEnd(name, keyEnds)
}

// isKey reports whether a file is a private key. A file such as Rails' master.key has no header.
func isKey(path string) bool {
	text, isWhole := fspath.ReadWhole(path)
	isBare := strings.HasSuffix(path, ".key") && !strings.Contains(text, "-----BEGIN ")
	return isWhole && (isBare || privateKey.MatchString(text))
}

// reachable returns a path from the working directory if the user cannot follow the absolute one, as below /root.
func (s *Search) reachable(path string) string {
	if _, err := os.Lstat(path); os.IsPermission(err) {
		path, _ = filepath.Rel(s.WorkingDir, path) // both are absolute
	}
	return path
}

func isDownload(dir string) bool {
	return slices.ContainsFunc(downloads[filepath.Base(dir)], func(marker string) bool {
		base := dir
		for strings.HasPrefix(marker, "../") {
			base, marker = filepath.Dir(base), marker[len("../"):]
		}
		found, _ := fs.Glob(os.DirFS(base), marker) // the patterns are valid
		return len(found) > 0
	})
}
