package firewall

import (
	"net/netip"
	"testing"

	"mknet/tests/lab/netlab"
)

// A new port or node can bring NAT back before the audit. The audit must still learn of the gap, or
// a flow from that time never gets NAT.
func TestAuditLearnsOfNATThatAChangeHasRepaired(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		port := Mapping{Port: Port{"tcp", 8080}, To: netip.MustParseAddrPort(family.Pick("10.9.0.2:80", "[fd09::2]:80"))}
		remote := []netip.Prefix{netip.MustParsePrefix(family.Pick("10.9.9.0/24", "fd09:9::/64"))}
		audit := func(after string, wantFaults bool) {
			t.Helper()
			faults, err := l.fw.EnsureShared(ctx(t), l.fw.up)
			if err != nil || (len(faults) > 0) != wantFaults {
				t.Errorf("after %s: got %v and %v, want faults: %t", after, faults, err, wantFaults)
			}
		}
		netlab.Must(t, l.fw.SetPorts(ctx(t), Ports{Forwards: []Mapping{port}}))
		netlab.Must(t, l.fw.SetRemote(ctx(t), remote))
		audit("the first port and node", false)

		l.rules("-t nat -F", "-t nat -X")
		port.Number++
		netlab.Must(t, l.fw.SetPorts(ctx(t), Ports{Forwards: []Mapping{port}}))
		audit("a flush and a new port", true)

		l.rules("-t nat -F POSTROUTING")
		netlab.Must(t, l.fw.SetRemote(ctx(t), nil))
		audit("a flush and a deleted node", true)
		audit("an audit", false)
	})
}
