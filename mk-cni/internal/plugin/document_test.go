package plugin

import (
	"net/netip"
	"strings"
	"testing"

	"mknet/mk-cni/internal/version"
	"mknet/spec/endpoint"
)

func TestDocumentIsThatOfTheLibrary(t *testing.T) {
	plain := endpoint.Endpoint{
		Generation: endpoint.NewGeneration(), Attachment: endpoint.Attachment{ContainerID: "vm", IfName: "eth0"}, HostLink: "mkv1", MTUBytes: 1400,
		Subnet: netip.MustParsePrefix("10.1.0.0/24"), Gateway: netip.MustParseAddr("10.1.0.1"), Address: netip.MustParseAddr("10.1.0.2"),
		TAP: endpoint.TAP{Name: "tap0"}, Device: endpoint.Device{Name: "mk-web"}, DNS: endpoint.DNS{Search: []string{}},
	}
	full := plain
	full.DNS = endpoint.DNS{Nameservers: []string{"10.1.0.53"}, Domain: "a.test", Search: []string{"b.test", "c.test"}, Options: []string{"ndots:2"}}
	full.Routes = []netip.Prefix{netip.MustParsePrefix("10.2.0.0/16")}
	full.TunedRoutes = []endpoint.Route{
		{Dst: netip.MustParsePrefix("10.3.0.0/16"), Priority: 1<<31 - 1, Table: 7, MTUBytes: 1300, MSSBytes: 1200},
		{Dst: netip.MustParsePrefix("10.4.0.0/16"), Priority: 1},
	}
	for _, cniVersion := range version.Supported {
		for _, mode := range endpoint.Modes() {
			for _, ep := range []endpoint.Endpoint{plain, full} {
				ep.Mode = mode
				r := result(cniVersion, ep, `/run/netns/<"a\ b">`)
				converted, err := r.GetAsVersion(cniVersion)
				if err != nil {
					t.Fatal(err)
				}
				var want strings.Builder
				if err := converted.PrintTo(&want); err != nil {
					t.Fatal(err)
				}
				if got, err := document(cniVersion, r); err != nil || string(got) != want.String()+"\n" {
					t.Errorf("%s in mode %s: got %s, %v\nwant %s", cniVersion, mode, got, err, &want)
				}
			}
		}
	}
}
