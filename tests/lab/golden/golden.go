// Package golden compares text with a file in testdata. `go test . -update` rewrites the files.
package golden

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Update is for a test that writes its file by itself.
var Update = flag.Bool("update", false, "rewrite the golden files")

// Check fails the test unless testdata/NAME.golden has this text.
func Check(t testing.TB, name, text string) {
	t.Helper()
	path := filepath.Join("testdata", name+".golden")
	if *Update {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	stored, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	const end = "(end of the text)"
	got, want := strings.Split(text+end, "\n"), strings.Split(string(stored)+end, "\n")
	for i := range min(len(got), len(want)) {
		if got[i] != want[i] {
			t.Errorf("%s:%d differs. Run the test with -update, and read `git diff`.\n got: %s\nwant: %s", path, i+1, got[i], want[i])
			return
		}
	}
}
