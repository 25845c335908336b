//go:build compat

package compat

import (
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// apidiff finds no incompatible change in a public package, except those in
// testdata/go-api.txt.
func TestGoAPI(t *testing.T) {
	apidiff, exported := netlab.Program(t, "tools/apidiff"), t.TempDir()+"/old"
	run := func(dir, program string, args ...string) string {
		var stderr strings.Builder
		cmd := exec.Command(program, args...)
		cmd.Dir, cmd.Stderr = dir, &stderr
		out, err := cmd.Output()
		if err != nil {
			t.Fatalf("%s: %v\n%s", cmd, err, &stderr)
		}
		return string(out)
	}
	text, err := os.ReadFile("testdata/go-api.txt")
	if err != nil {
		t.Fatal(err)
	}
	known := slices.DeleteFunc(slices.Collect(strings.Lines(string(text))), func(line string) bool { return line == "\n" || line[0] == '#' })
	today := map[string]string{} // the file with the API of a package
	for _, release := range releases {
		dir := source(t, release)
		for pkg := range strings.FieldsSeq(run(dir, "go", "list", "-f", `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`, "./spec/...", "./shim/...")) {
			if strings.Contains(pkg, "/internal/") {
				continue
			}
			if today[pkg] == "" {
				today[pkg] = t.TempDir() + "/new"
				run("../../..", apidiff, "-w", today[pkg], pkg)
			}
			run(dir, apidiff, "-w", exported, pkg)
			for change := range strings.Lines(run("../../..", apidiff, "-incompatible", exported, today[pkg])) {
				change = release + " " + pkg + strings.TrimPrefix(change, "-")
				if at := slices.Index(known, change); at >= 0 {
					known = slices.Delete(known, at, at+1)
				} else {
					t.Errorf("incompatible: %s", change)
				}
			}
		}
	}
	for _, change := range known {
		t.Errorf("listed, but not found: %s", change)
	}
}
