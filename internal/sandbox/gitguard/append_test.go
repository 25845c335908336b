package gitguard

import (
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/internal/sandbox/fspath"
	"mknet/tests/lab/netlab"
)

func TestOnlyWholeSectionsAreAppended(t *testing.T) {
	const core, branch = "[core]\n\tbare = false\n", "[branch \"a\"]\n\tmerge = x\n"
	fits := core + strings.Repeat("\n", os.Getpagesize()-len(core+branch))
	for _, c := range []struct {
		name, before, after string
		inPlace             bool
	}{
		{"a new section", core, core + branch, true},
		{"up to the end of a page", fits, fits + branch, true},
		{"across two pages", fits + "\n", fits + "\n" + branch, false},
		{"a line without a header", core, core + "\tfilemode = true\n", false},
		{"half a section", core, core + branch[:5], false},
		{"a section at the top", core, branch + core, false},
		{"a removal", core + branch, core, false},
	} {
		path := fspath.Resolved(t.TempDir()) + "/config"
		netlab.Must(t, os.WriteFile(path, []byte(c.before), 0o600))
		first := fspath.VersionOf(path).Inode
		netlab.Must(t, editLocked(unix.AT_FDCWD, path, 0, func(string) string { return c.after }))
		if got := fspath.ReadSmall(path); got != c.after || fspath.Exists(path+".lock") {
			t.Errorf("%s: got %q, want %q and no lock", c.name, got, c.after)
		}
		if inPlace := fspath.VersionOf(path).Inode == first; inPlace != c.inPlace {
			t.Errorf("%s: in place: %t, want %t", c.name, inPlace, c.inPlace)
		}
	}
}
