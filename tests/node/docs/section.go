// Package docs tests the pages for users: it runs their commands, and compares their tables
// with the code.
package docs

import (
	"os"
	"strings"
	"testing"
)

// Section compares text from the code with the lines between `<!-- NAME: ... -->` and
// `<!-- end of NAME -->` of a page in docs/. With UPDATE_DOCS=1 it writes them.
func Section(t *testing.T, page, name, want string) {
	t.Helper()
	path := "docs/" + page
	text, err := os.ReadFile(path)
	for range 6 { // a test runs in the folder of its package
		if err != nil {
			path = "../" + path
			text, err = os.ReadFile(path)
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	before, rest, found := strings.Cut(string(text), "<!-- "+name+": ")
	note, rest, ended := strings.Cut(rest, " -->\n\n")
	have, after, closed := strings.Cut(rest, "\n<!-- end of "+name+" -->")
	switch {
	case !found || !ended || !closed:
		t.Fatalf("%s has no section %q", page, name)
	case have == want:
		return
	case os.Getenv("UPDATE_DOCS") == "":
		t.Fatalf("docs/%s: the section %q is old; UPDATE_DOCS=1 go test writes this:\n%s", page, name, want)
	}
	text = []byte(before + "<!-- " + name + ": " + note + " -->\n\n" + want + "\n<!-- end of " + name + " -->" + after)
	if err := os.WriteFile(path, text, 0o644); err != nil {
		t.Fatal(err)
	}
}
