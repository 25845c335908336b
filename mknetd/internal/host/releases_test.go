package host

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/records"
	"mknet/tests/slow/compat/sample"
)

// The file of published ports and the record agree on the container's port.
func TestPortsOfEachRelease(t *testing.T) {
	sample.EachWithContainers(t, func(t *testing.T, dir string) {
		text, err := os.ReadFile(dir + "/state/ports/published.json")
		if err != nil {
			t.Fatal(err)
		}
		var known portsByEndpoint
		if err := json.Unmarshal(text, &known); err != nil {
			t.Fatal(err)
		}
		all, err := records.Peek(dir + "/state")
		if err != nil || len(all) != 1 {
			t.Fatalf("got %d records and %v, want one", len(all), err)
		}
		ep := all[0]
		if got := known[ep.Generation]; !slices.Equal(got, []firewall.Port{{Protocol: "tcp", Number: 8080}}) {
			t.Errorf("the file has the ports %v, want 8080/tcp", got)
		}
		if !slices.Equal(ep.Ports, []string{"8080:80/tcp"}) || ep.BasePolicy == "" {
			t.Errorf("the record has the ports %q and the base policy %q", ep.Ports, ep.BasePolicy)
		}
	})
}

func TestFilesOfEachRelease(t *testing.T) {
	sample.EachWithWorkloads(t, func(t *testing.T, dir string) {
		for path, into := range map[string]any{
			dir + "/state/ports/published.json":            new(portsByEndpoint),
			filepath.Join(dir, "state", ipv6Dir, ipv6File): new(links.Forwarding6),
		} {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			if err := json.Unmarshal(text, into); err != nil {
				t.Fatal(err)
			}
			sample.WantWhole(t, path, into)
		}
	})
}
