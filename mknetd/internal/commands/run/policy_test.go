package run

import (
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

func TestJobWarnsOnceOfOtherSites(t *testing.T) {
	file := netlab.WriteFile(t, "* a.test:80\n* b.test:*\n")
	for name, c := range map[string]struct {
		flags policyFlags
		want  int
	}{
		"a file and a flag": {policyFlags{paths: []string{file}, allow: []string{"c.test/tcp"}}, 1},
		"other ports":       {policyFlags{allow: []string{"a.test:22,443,5432"}}, 0},
		"learning":          {policyFlags{learn: true}, 0},
	} {
		sum, err := c.flags.read(func(path string, _ int) (*os.File, error) { return os.Open(path) }, nil)
		if err != nil || strings.Count(strings.Join(sum.Warnings, "\n"), " site") != c.want {
			t.Errorf("%s: got %q, %v; want %d about sites", name, sum.Warnings, err, c.want)
		}
	}
}
