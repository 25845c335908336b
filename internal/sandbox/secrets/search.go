package secrets

import (
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"

	"golang.org/x/sync/errgroup"

	"mknet/internal/sandbox/fspath"
	"mknet/internal/sandbox/plan"
	"mknet/internal/text/lazyre"
)

const templateWords = `example|sample|template|dist|defaults|schema`

var (
	settingsFile = lazyre.New(`^#?\.(env(rc)?|flaskenv|dev\.vars)([-._].+|#)?$|` +
		`\.(env|tfvars)([-._](json|local|test|(prod|dev|stag)[a-z]*|` + templateWords + `))?$`)
	template = lazyre.New(`(^|[-._])(` + templateWords + `)\b`)
	// copyEnds end the name of a backup, or of an editor's copy.
	copyEnds = []string{"~", ".bak", ".backup", ".old", ".orig", ".save", ".swp"}
	// toolSettings are redacted like the settings in the home, because their tools ignore a file that is closed.
	toolSettings = []string{".npmrc", ".yarnrc.yml", ".pypirc", "go.env"}
	// secretEnds end the names of files that are secrets as a whole.
	secretEnds = []string{".tfstate", ".netrc", "_netrc", ".p12", ".pfx", ".jks", ".keystore"}
	// keyEnds end the names of files that may be private keys.
	keyEnds = []string{".pem", ".key", ".p8", ".ppk", ".asc", "_rsa", "_dsa", "_ecdsa", "_ed25519"}
	// keyWords are parts of such names. Google's keys are JSON files.
	keyWords = []string{"key", "credential", "account", "adminsdk"}
	// keyMarks are those of PEM, OpenPGP, PuTTY and age.
	keyMarks = []string{"PRIVATE KEY-----", "PRIVATE KEY BLOCK-----", "PuTTY-User-Key-File", "AGE-SECRET-KEY-1"}
)

// downloads has the names of the directories that a package manager fills, with patterns for its own files there.
// Other people's fixtures would stop each start. A marker alone does not count, because a job can plant one anywhere.
var downloads = map[string][]string{
	".git": {"HEAD"},
	"node_modules": {
		".package-lock.json", ".modules.yaml", ".yarn-integrity", ".yarn-state.yml", "../bun.lock*", "npm/package.json",
	},
	"vendor":             {"modules.txt", "composer/installed.json", "*/.cargo-checksum.json"},
	"site-packages":      {"*.dist-info/RECORD"},
	"mod":                {"cache/download"},          // Go
	"go-build":           {"trim.txt"},                // Go
	"registry":           {"cache/index.crates.io-*"}, // cargo
	"gems":               {"../specifications/*.gemspec"},
	"pkgs":               {"urls.txt"},                 // conda
	"Cellar":             {"*/*/INSTALL_RECEIPT.json"}, // Homebrew
	".terraform/modules": {"modules.json"},
}

const (
	mostThreads = 8 // of a search
	// sharedLevels are the levels of a tree whose directories another thread may take. A deeper one is rarely worth it.
	sharedLevels = 2
)

// Search collects the files of projects that can have secrets.
type Search struct {
	WorkingDir string
	Own        []string                 // each of these directories is searched, even in a download
	AsUser     func(func() error) error // gives a thread the user's rights
	Trees      []string                 // the found directories that may be repositories

	threads errgroup.Group
	mu      sync.Mutex // for Trees and found
	found   []plan.Row
}

// Run searches Own and the given paths at any depth, and looks at some more files.
func (s *Search) Run(given, files []string) error {
	s.threads.SetLimit(min(runtime.GOMAXPROCS(0), mostThreads))
	s.threads.Go(func() error {
		return s.AsUser(func() error {
			for _, path := range files {
				s.addFile(filepath.Split(path))
			}
			for _, path := range slices.Concat(s.Own, given) {
				s.addTree(path, 0)
			}
			return nil
		})
	})
	err := s.threads.Wait()
	slices.SortFunc(s.found, func(a, b plan.Row) int { return strings.Compare(a.Path, b.Path) })
	return err
}

// addTree looks at a file, or into a directory. It leaves a subdirectory to another thread if one is free.
func (s *Search) addTree(path string, level int) {
	if isDownload(path) && !slices.Contains(s.Own, path) {
		return
	}
	entries := fspath.Entries(path)
	if entries == nil {
		entries = fspath.Entries(s.reachable(path))
		s.addFile(filepath.Split(path))
	}
	for _, e := range entries {
		if e.Name() == ".git" || e.Name() == "HEAD" {
			s.mu.Lock()
			s.Trees = append(s.Trees, path)
			s.mu.Unlock()
		}
		if !e.IsDir() {
			s.addFile(path, e.Name())
			continue
		}
		dir := filepath.Join(path, e.Name())
		aside := func() error { return s.AsUser(func() error { s.addTree(dir, level+1); return nil }) }
		if slices.Contains(s.Own, dir) {
			continue
		}
		isTaken := level < sharedLevels && s.threads.TryGo(aside)
		if !isTaken {
			s.addTree(dir, level+1)
		}
	}
}

func (s *Search) add(rows ...plan.Row) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.found = append(s.found, rows...)
}

// addFile adds a row for a file if its name, in any case, suggests a secret.
func (s *Search) addFile(dir, file string) {
	row := func() plan.Row { return projectRow(s.reachable(filepath.Join(dir, file))) }
	name := originalOf(strings.ToLower(file))
	maySetValues := strings.Contains(name, "env") || strings.Contains(name, "vars") // spares most names the patterns
	switch {
	case slices.Contains(toolSettings, name):
		s.add(ifSecret(row())...)
	case maySetValues && settingsFile.MatchString(name), strings.Contains(dir+"/", "/.envs/.") && file[0] == '.':
		settings := row()
		settings.IsSettings = true
		settings.IsDoubtful = template.MatchString(name) // its secrets are most likely made up
		s.add(settings)
	case hasEnd(name, secretEnds) || mayBeKey(name) && isKey(row().Path):
		s.add(row())
	case strings.HasSuffix(file, ".pub"): // ssh-keygen writes it beside a key of any name
		private := row()
		private.Path = strings.TrimSuffix(private.Path, ".pub")
		if isKey(private.Path) {
			s.add(private)
		}
	}
}

// originalOf returns the name of the file that a backup was made of, or else the name itself.
func originalOf(name string) string {
	if !hasEnd(name, copyEnds) {
		return name
	}
	name = name[:strings.LastIndexAny(name, ".~")]
	if rest, isDated := strings.CutSuffix(strings.TrimRight(name, "0123456789"), "."); isDated { // as Terraform's are
		return rest
	}
	return name
}

func hasEnd(name string, ends []string) bool {
	for _, end := range ends {
		if strings.HasSuffix(name, end) {
			return true
		}
	}
	return false
}

// mayBeKey selects the files that are worth a read.
func mayBeKey(name string) bool {
	isData := slices.Contains([]string{"", ".txt", ".json"}, filepath.Ext(name))
	isInName := func(word string) bool { return strings.Contains(name, word) }
	hasHint := isData && (strings.HasPrefix(name, "id_") || slices.ContainsFunc(keyWords, isInName))
	return hasHint || hasEnd(name, keyEnds)
}

// isKey reports whether a file is a private key. A file such as Rails' master.key has no header.
func isKey(path string) bool {
	text, isWhole := fspath.ReadWhole(path)
	isBare := strings.EqualFold(filepath.Ext(path), ".key") && !strings.Contains(text, "-----BEGIN ")
	hasMark := slices.ContainsFunc(keyMarks, func(mark string) bool { return strings.Contains(text, mark) })
	return isWhole && (isBare || hasMark)
}

// reachable returns a path from the working directory if the user cannot follow the absolute one, as below /root.
func (s *Search) reachable(path string) string {
	if _, err := os.Lstat(path); os.IsPermission(err) {
		path, _ = filepath.Rel(s.WorkingDir, path) // both are absolute
	}
	return path
}

func isDownload(dir string) bool {
	name := filepath.Base(dir)
	if strings.HasPrefix(name, "go1.") { // a toolchain of golang.org/dl
		return fspath.Exists(dir + "/.unpacked-success")
	}
	if strings.Contains(name, "@v") { // a module of Go, in a cache of any name
		return slices.ContainsFunc(fspath.Upwards(dir), func(cache string) bool {
			return fspath.Exists(cache + "/cache/download")
		})
	}
	if filepath.Base(filepath.Dir(dir)) == ".terraform" {
		name = ".terraform/" + name
	}
	return slices.ContainsFunc(downloads[name], func(marker string) bool {
		base := dir
		for strings.HasPrefix(marker, "../") {
			base, marker = filepath.Dir(base), marker[len("../"):]
		}
		found, _ := fs.Glob(os.DirFS(base), marker) // the patterns are valid
		return len(found) > 0
	})
}
