package api

import (
	"os"
	"regexp"
	"strings"
	"testing"
)

func TestManualHasEveryRoute(t *testing.T) {
	page, err := os.ReadFile("../../../spec/api.md")
	if err != nil {
		t.Fatal(err)
	}
	row := regexp.MustCompile("(?m)^\\| `([A-Z]+ [^`]+)` \\|( yes)? \\| \\S")
	overTCP := map[string]bool{}
	for _, cells := range row.FindAllStringSubmatch(string(page), -1) {
		overTCP[cells[1]] = cells[2] != ""
	}
	short := strings.NewReplacer("/v1/endpoints/{generation}", "{endpoint}", "/v1", "")
	for _, r := range routes {
		name := short.Replace(r.pattern)
		if remote, listed := overTCP[name]; !listed || remote != r.remote {
			t.Errorf("a table under \"Routes\" in spec/api.md needs a row for `%s`, with TCP: %t", name, r.remote)
		}
		delete(overTCP, name)
	}
	for name := range overTCP {
		t.Errorf("spec/api.md lists %s, which is no route", name)
	}
}
