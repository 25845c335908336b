package endpoint_test

import (
	"net/netip"
	"strings"
	"testing"

	"mknet/spec/endpoint"
)

func TestOnlyHexadecimalIDsHaveBeginnings(t *testing.T) {
	generation, err := endpoint.ParseGeneration("7f3a" + strings.Repeat("0", 28))
	if err != nil {
		t.Fatal(err)
	}
	runtimeID := "c0ffee" + strings.Repeat("1", 58)
	for _, c := range []struct {
		containerID, name string
		found             bool
	}{
		{"job-10", "job-10", true},
		{"job-10", "job-1", false},
		{"job-10", "7f3a", true},
		{"job-10", "7f3", false},
		{"db010", "db01", false},
		{"100234", "10023", false},
		{runtimeID, "c0ffee", true},
		{runtimeID + "-10", runtimeID + "-1", false},
		{"5456bd7a-9fc0-c0dd-6131-cbee77f57577", "5456bd7a", true},
		{"", "", false}, // a damaged record has only a generation
		{"", "/", false},
		{"", "invalid IP", false},
	} {
		ep := endpoint.Endpoint{Generation: generation, Attachment: endpoint.Attachment{ContainerID: c.containerID}}
		if got := len(endpoint.Find([]endpoint.Endpoint{ep}, c.name)) == 1; got != c.found {
			t.Errorf("%q finds container %q: got %v, want %v", c.name, c.containerID, got, c.found)
		}
	}
}

func TestPastedAddressesAreNames(t *testing.T) {
	ep := endpoint.Endpoint{Address: netip.MustParseAddr("10.66.0.2"), IPv6: endpoint.IP{Address: netip.MustParseAddr("fd00:66::2")}}
	for name, want := range map[string]bool{"[fd00:66::2]": true, "10.66.0.2/16": true, "10.66.0.0/16": false, "[]": false} {
		if got := ep.HasName(name); got != want {
			t.Errorf("HasName(%q) = %t", name, got)
		}
	}
}
