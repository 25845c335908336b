package datapath

import (
	"net/netip"
	"testing"

	"mknet/spec/endpoint"
)

func TestGroupsOfAPeerOnAnotherNode(t *testing.T) {
	inEachFamily(t, func(t *testing.T, cfg Config) {
		l := newPolicyLab(t, cfg, endpoint.Multikernel, "10.9.0.10")
		l.apply(documents(t, `sg web {}
			sg db {ingress: [{from: [{securityGroupRef: {name: web}}]}]}
			at db {securityGroupRefs: [{name: db}], endpoints: [{name: ep0}]}`))
		const peer = "10.8.0.1"
		for _, groups := range [][]string{nil, {"web"}, {"db"}, {"web"}, nil} {
			if err := l.enforce.SetGroups(l.onWire(netip.MustParseAddr(peer)), groups); err != nil {
				t.Fatal(err)
			}
			if got, want := l.in(peer, protoUDP, udp(1, 2)), len(groups) > 0 && groups[0] == "web"; got != want {
				t.Errorf("a peer in %q passes: %t", groups, got)
			}
		}
	})
}
