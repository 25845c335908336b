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
	text, err := os.ReadFile("testdata/go-api.txt")
	if err != nil {
		t.Fatal(err)
	}
	known := slices.DeleteFunc(slices.Collect(strings.Lines(string(text))), func(line string) bool { return line == "\n" || line[0] == '#' })
	for _, release := range releases {
		// netlab.Run has a time limit, and an empty build cache could exceed that.
		cmd := exec.Command(netlab.Program(t, "tools/apidiff"), source(t, release), "../../..")
		cmd.Stderr = t.Output()
		changes, err := cmd.Output()
		netlab.Must(t, err)
		for change := range strings.Lines(string(changes)) {
			change = release + " " + change
			if at := slices.Index(known, change); at >= 0 {
				known = slices.Delete(known, at, at+1)
			} else {
				t.Errorf("incompatible: %s", change)
			}
		}
	}
	for _, change := range known {
		t.Errorf("listed, but not found: %s", change)
	}
}
