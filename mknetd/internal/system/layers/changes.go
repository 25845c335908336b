package layers

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// caches lists cache directories without "cache" in their name. The note about dropped changes leaves them out.
var caches = []string{
	".npm", ".cargo/registry", ".cargo/git", "go/pkg", ".config/go/telemetry", ".m2/repository", ".gradle",
	".local/share/pnpm/store",
}

// shared are the directories in which each program has an entry of its own.
var shared = []string{".config", ".local", ".local/share", ".local/state"}

// Layer is an overlay over a directory of the host.
type Layer struct {
	Upper, Lower string
	Kept         []string // relative paths; their changes last
}

// Changes returns the relative paths that a job has changed, without caches. A program's own directory, such as
// .config/tool, stands for all files in it.
func (l Layer) Changes() []string { return l.changesIn(".") }

func (l Layer) changesIn(dir string) (paths []string) {
	entries, _ := os.ReadDir(filepath.Join(l.Upper, dir)) // a path can be too long
	for _, e := range entries {
		paths = append(paths, l.changesAt(filepath.Join(dir, e.Name()))...)
	}
	return paths
}

func (l Layer) changesAt(path string) []string {
	now, err := os.Lstat(filepath.Join(l.Upper, path))
	if err != nil || slices.Contains(l.Kept, path) || now.Mode().Type() == fs.ModeSocket {
		return nil
	}
	old, err := os.Lstat(filepath.Join(l.Lower, path))
	isNew := err != nil
	switch {
	case l.isCache(path):
		return nil
	case !now.IsDir() && !isNew && isCopy(now, old):
		return nil
	case !now.IsDir():
		return []string{path}
	}
	inner := l.changesIn(path)
	isOfOneProgram := strings.HasPrefix(path, ".") && !slices.Contains(shared, path)
	isOneChange := len(inner) > 0 && (isOfOneProgram || isNew && !slices.Contains(shared, path))
	if isOneChange || isNew && isEmpty(filepath.Join(l.Upper, path)) {
		return []string{path}
	}
	return inner
}

// isCopy is true for a file that was only opened for writing.
func isCopy(now, old fs.FileInfo) bool {
	return now.Mode() == old.Mode() && now.Size() == old.Size() && now.ModTime().Equal(old.ModTime())
}

func isEmpty(dir string) bool {
	entries, _ := os.ReadDir(dir) // an unreadable one has nothing to name
	return len(entries) == 0
}

func (l Layer) isCache(path string) bool {
	saysSo := strings.HasPrefix(path, ".") && strings.Contains(strings.ToLower(filepath.Base(path)), "cache")
	if saysSo || slices.Contains(caches, path) {
		return true
	}
	_, err := os.Lstat(filepath.Join(l.Upper, path, "CACHEDIR.TAG"))
	return err == nil
}
