package docs

import (
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// Excerpt copies one section of a page, with its subsections, to a temporary page, and returns that path.
// The heading is a whole line, such as "### Connect the VPN".
func Excerpt(t *testing.T, page, heading string) string {
	t.Helper()
	text, err := os.ReadFile(page)
	netlab.Must(t, err)
	_, rest, found := strings.Cut(string(text), "\n"+heading+"\n")
	if !found {
		t.Fatalf("%s has no heading %q", page, heading)
	}
	level := strings.Index(heading, " ")
	nextHeading := regexp.MustCompile(fmt.Sprintf(`(?m)^#{2,%d} `, level)) // a single # begins a comment of sh
	return netlab.WriteFile(t, nextHeading.Split(rest, 2)[0])
}
