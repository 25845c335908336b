package netlab

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"mknet/tests/lab/suite"
)

// mainPackages has the directory of each of mknet's programs.
var mainPackages = map[string]string{"mk-cni": "mk-cni", "mknetd": "mknetd", "mk-agent": "mk-agent", "mk-shim": "shim"}

// current has the programs that this process has compared with their source.
var current sync.Map

// Program returns the path of a program in bin/, for example mknetd or portmap. If one of
// mknet's programs is missing or older than its source, Program builds it. Under make that
// is a failure, because make has built everything.
//
// The directory MKNET_PROGRAMS replaces bin/, and its programs are tested as they are.
func Program(t testing.TB, name string) string {
	t.Helper()
	root, given := moduleRoot(), os.Getenv("MKNET_PROGRAMS")
	path := filepath.Join(root, "bin", name)
	if filepath.IsAbs(given) {
		return filepath.Join(given, name)
	} else if given != "" {
		return filepath.Join(root, given, name)
	}
	if _, ok := current.Load(path); ok {
		return path
	}
	tags, base := filepath.Split(name)
	pkg := mainPackages[base]
	own := pkg != "" && (tags == "" || tags == "crashpoints/")
	built, err := os.Stat(path)
	if err == nil && own {
		err = newerSource(root, pkg, built.ModTime())
	}
	switch {
	case err == nil:
	case own && !suite.Required():
		build(t, root, pkg, strings.TrimSuffix(tags, "/"), path)
	default:
		suite.Missing(t, fmt.Errorf("bin/%s: %w", name, err), "run `make build-tests` or the test's own target, or set MKNET_PROGRAMS=bin to test old programs")
	}
	current.Store(path, true)
	return path
}

func moduleRoot() string {
	dir, _ := os.Getwd()
	for ; len(dir) > 1; dir = filepath.Dir(dir) {
		if _, err := os.Stat(dir + "/go.mod"); err == nil {
			break
		}
	}
	return dir
}

// newerSource names a file that has changed since the build. `go build` renews the time of a
// program even if it has nothing to do.
func newerSource(root, pkg string, built time.Time) error {
	for _, tree := range []string{pkg, "spec", "shim", "internal", "go.mod"} {
		err := filepath.Walk(filepath.Join(root, tree), func(path string, info fs.FileInfo, err error) error {
			source := slices.Contains([]string{".go", ".o", ".mod"}, filepath.Ext(path)) && !strings.HasSuffix(path, "_test.go")
			if err == nil && source && info.ModTime().After(built) {
				return fmt.Errorf("it is older than %s", path)
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// build lets one test at a time build, and replaces the program at once: others may run it.
func build(t testing.TB, root, pkg, tags, path string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		suite.Missing(t, err, "run the tests in a clone of your own")
	}
	const script = `cp -f "$0" "$0.new" 2>/dev/null; go build -trimpath -ldflags "-s -w" -tags "$1" -o "$0.new" "./$2" && mv -f "$0.new" "$0"`
	cmd := exec.Command("flock", filepath.Dir(path), "sh", "-c", script, path, tags, pkg)
	// A private host cannot download a module.
	cmd.Dir, cmd.Env = root, append(os.Environ(), "CGO_ENABLED=0", "GOPROXY=off")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v: run `make build-tests`\n%s", path, err, out)
	}
}
