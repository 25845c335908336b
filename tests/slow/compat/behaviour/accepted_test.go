//go:build compat

package behaviour

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"mknet/tests/lab/netlab"
)

// row is an accepted difference. accepted.yaml explains the fields.
type row struct {
	Release, Corrects    string
	After, Step, Differs string
	used                 bool
}

type table []*row

func readTable(t *testing.T, version string) (rows table) {
	netlab.Must(t, yaml.UnmarshalStrict([]byte(read(t, "accepted.yaml")), &rows))
	for i, r := range rows {
		if slices.Contains([]string{r.Release, r.Corrects, r.Step, r.Differs}, "") {
			t.Fatalf("row %d of accepted.yaml needs release, corrects, step and differs", i+1)
		}
	}
	return slices.DeleteFunc(rows, func(r *row) bool { return !slices.Contains(strings.Fields(r.Release), version) })
}

// accepts reports whether a row has the difference, and marks that row as used.
func (rows table) accepts(earlier []string, step, difference string) bool {
	played := strings.Join(earlier, "\n") + "\n" + step
	for _, r := range rows {
		if matches("^(?:"+r.Differs+")$", difference) && matches(r.Step, step) && matches(r.After, played) {
			r.used = true
			return true
		}
	}
	return false
}

func matches(pattern, text string) bool { return regexp.MustCompile(pattern).MatchString(text) }
