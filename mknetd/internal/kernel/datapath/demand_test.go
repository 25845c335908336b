package datapath

import (
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// wantNewPins fails unless step pins exactly these maps. The collector and all dumps must work afterwards.
func (l *policyLab) wantNewPins(want string, step func()) {
	t := l.t.(*testing.T)
	t.Helper()
	before := pinnedIDs(t, l.d)
	step()
	var added []string
	for path := range pinnedIDs(t, l.d) {
		if before[path] == 0 {
			added = append(added, filepath.Base(path))
		}
	}
	slices.Sort(added)
	if got := strings.Join(added, " "); got != want {
		t.Errorf("new pins: %q, want %q", got, want)
	}
	_, err := l.d.Policy().Collect()
	netlab.Must(l.t, err)
	for _, name := range MapNames() {
		netlab.Must(l.t, DumpMap(l.d.cfg.Dir, name, func(Row) error { return nil }))
	}
}

// wantOnlyReplies fails unless endpoint 0 gets a datagram from a peer only after it has sent one.
func (l *policyLab) wantOnlyReplies(port uint16) {
	l.t.Helper()
	unasked := l.in(peerAddr, protoUDP, udp(443, port))
	request := l.out(peerAddr, protoUDP, udp(port, 443))
	reply := l.in(peerAddr, protoUDP, udp(443, port))
	if unasked || !request || !reply {
		l.t.Errorf("IPv6 %v: passed unasked %v, request %v, reply %v", l.six, unasked, request, reply)
	}
}

func TestMapsComeWithTheirFirstUser(t *testing.T) {
	l := newPolicyLab(t, Config{}, endpoint.Multikernel, "10.9.0.10")
	describe := func(prefix string) {
		netlab.Must(l.t, l.d.DescribeNetworks([]links.Network{{Link: 1, Prefix: netip.MustParsePrefix(prefix)}}))
	}
	l.wantNewPins("", func() {
		l.apply(nil)
		describe("192.0.2.0/24")
	})
	l.wantNewPins("scan_targets", func() { describe("198.18.0.0/15") })
	l.wantNewPins("delivered flows", func() {
		ep := pod("10.9.0.11", 1500)
		addLink(t, ep)
		netlab.Must(l.t, l.d.Ensure(ep))
	})
	l.wantNewPins("policy_conntrack policy_identity policy_overflow policy_shares", func() {
		l.failFirstPolicy()
		netlab.Must(l.t, l.enforce.Retry())
	})
	l.wantOnlyReplies(1000)

	netlab.Must(l.t, l.d.EnableIPv6())
	l.eps[0] = withFamily(l.eps[0], Config{IPv6: true})
	netlab.Must(l.t, l.d.Ensure(l.eps[0]))
	l.six = true
	l.wantOnlyReplies(1000)
}

// failFirstPolicy stops a policy halfway, as a lack of memory would. A point without its maps
// would drop the replies of allowed connections.
func (l *policyLab) failFirstPolicy() {
	l.t.Helper()
	obstacle := filepath.Join(MapsDir(l.d.cfg.Dir), "policy_overflow")
	netlab.Must(l.t, os.Mkdir(obstacle, 0o700))
	failure := l.applyTo(l.enforce, documents(l.t, clientOnly))
	points, err := l.d.Policy().Points().All()
	netlab.Must(l.t, err)
	if failure == nil || len(points) != 0 {
		l.t.Errorf("without policy_overflow: error %v, %d points", failure, len(points))
	}
	_, err = l.d.Policy().Collect()
	netlab.Must(l.t, err)
	netlab.Must(l.t, os.Remove(obstacle))
}

// The enforcer writes classes after points. If it had to make a map in between, the new rules would
// deny the members of allowed groups for that time, and reset their connections.
func TestFirstClassWaitsForNoMap(t *testing.T) {
	l := newPolicyLab(t, Config{IPv6: true}, endpoint.Multikernel, "10.9.0.10")
	netlab.Must(t, l.d.Policy().Points().Put(l.eps[0].Address, bpf.ProgramPoint{}))
	l.wantNewPins("", func() {
		for _, peer := range []string{"192.0.2.1", "2001:db8::1"} {
			netlab.Must(t, l.d.Policy().Identities().Put(netip.MustParseAddr(peer), bpf.ProgramIdentity{Class: 1}))
		}
	})
}

func TestMapsComeAfterPinsAreDeleted(t *testing.T) {
	l := newPolicyLab(t, Config{}, endpoint.Veth, "10.9.0.10")
	for _, name := range []string{"delivered", "flows"} {
		netlab.Must(t, os.Remove(filepath.Join(MapsDir(l.d.cfg.Dir), name)))
	}
	l.wantNewPins("delivered flows", func() { l.d = again(t, l.d, l.eps...) })

	l.begin()
	netlab.Must(t, os.RemoveAll(l.d.cfg.Dir))
	l.apply(documents(t, clientOnly))
	l.wantOnlyReplies(1000)
}
