package podman

import (
	"encoding/json"
	"net/netip"
	"strings"
	"testing"

	"mknet/mknetd/internal/kernel/links"
)

func TestPodmanGetsEachFreeSubnetOnce(t *testing.T) {
	vpn := netip.MustParsePrefix("10.89.64.0/18")
	used := []links.Range{{Prefix: vpn}}
	seen := map[netip.Prefix]bool{}
	for range 256 {
		n := podmanNetwork{ID: "the same start for each search"}
		if n.completeSubnets(used) != nil {
			break
		}
		subnet := n.Subnets[0].Subnet
		if seen[subnet] || vpn.Overlaps(subnet) {
			t.Fatalf("%s is taken", subnet)
		}
		used = append(used, links.Range{Prefix: subnet})
		seen[subnet] = true
	}
	if len(seen) != 192 {
		t.Errorf("%d networks have got a subnet, want 192", len(seen))
	}
}

// netavark shows the user only an error in this form.
func TestPluginReportsBadCallsAsJSON(t *testing.T) {
	for args, want := range map[string]string{"setup": "NETNS", "create": "not JSON", "teardown /run/netns/a": "not JSON"} {
		var out strings.Builder
		status := Plugin(strings.Fields(args), strings.NewReader("{"), &out)
		var reply map[string]string
		if err := json.Unmarshal([]byte(out.String()), &reply); err != nil || status != 1 || !strings.Contains(reply["error"], want) {
			t.Errorf("%s: status %d, %q, want an error with %q", args, status, out.String(), want)
		}
	}
}
