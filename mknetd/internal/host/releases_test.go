package host

import (
	"encoding/json"
	"os"
	"slices"
	"testing"

	"mknet/mknetd/internal/kernel/firewall"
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
