package tunnel

import (
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"mknet/internal/linux/ipnet"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/nft"
	"mknet/mknetd/internal/kernel/nft/nfttext"
	"mknet/spec/endpoint"
	"mknet/tests/lab/golden"
	"mknet/tests/lab/suite"
)

var sampleTime = time.Unix(1e9, 0)

func sampleNode(i byte) Node {
	n := Node{Name: fmt.Sprint("n", i), Key: wgtypes.Key{i}.String()}
	n.Addr = netip.AddrFrom4([4]byte{192, 0, 2, i})
	n.Range = netip.MustParsePrefix(fmt.Sprintf("10.244.%d.0/24", i))
	return n
}

// samplePeer is the device's correct peer for sampleNode(i).
func samplePeer(i byte, handshake time.Time) wgtypes.Peer {
	n := sampleNode(i)
	return wgtypes.Peer{
		PublicKey:                   wgtypes.Key{i},
		Endpoint:                    &net.UDPAddr{IP: n.Addr.AsSlice(), Port: 9109},
		PersistentKeepaliveInterval: keepAlive,
		LastHandshakeTime:           handshake,

		AllowedIPs: []net.IPNet{*ipnet.From(links.Single(n.Addr)), *ipnet.From(links.Single(n.TunnelAddr()))},
	}
}

func TestGoldenPlans(t *testing.T) {
	suite.Quick(t)
	dualStack := func(t *Topology) {
		for i, n := range []*Node{&t.Self, &t.Others[0]} {
			n.IPv6.Addr = netip.MustParseAddr(fmt.Sprint("2001:db8::", i+1))
			n.IPv6.Range = netip.MustParsePrefix(fmt.Sprintf("fd00:244:%d::/64", i+1))
		}
	}
	for name, edit := range map[string]func(*Topology){
		"dual-stack": dualStack,
		"direct":     func(t *Topology) { dualStack(t); t.Port = 0 },
		"behind-nat": func(t *Topology) { t.Underlay.Local = netip.Addr{} },
		"prefer":     func(t *Topology) { t.Encryption = Encryption{Port: 9109} },
		"require":    func(t *Topology) { t.Encryption = Encryption{Port: 9109, Required: true} },
	} {
		t.Run(name, func(t *testing.T) {
			topology := Topology{
				Self:     sampleNode(1),
				Others:   []Node{sampleNode(2), sampleNode(3), sampleNode(4)},
				Port:     DefaultPort,
				Underlay: Underlay{Local: sampleNode(1).Addr, MTUBytes: 1500},
			}
			edit(&topology)
			var text planText
			text.reserved(topology)
			if topology.Encryption.Port != 0 {
				text.wireGuard(&topology)
			}
			text.plan(PlanFor(topology))
			golden.Check(t, "plan-"+name, text.String())
		})
	}
}

type planText struct{ strings.Builder }

func (b *planText) line(format string, args ...any) { fmt.Fprintf(b, format+"\n", args...) }

func (b *planText) reserved(t Topology) {
	kinds := map[int]string{unix.RTN_LOCAL: "local", unix.RTN_UNREACHABLE: "unreachable"}
	routes := planReserved(t.Self.Ranges(), nil)
	for _, to := range slices.SortedFunc(maps.Keys(routes), netip.Prefix.Compare) {
		b.line("route %s %s metric %d", kinds[routes[to].Type], routes[to].Dst, routes[to].Priority)
	}
}

// wireGuard plans for a device on which n2 works, n3 is new, n4 has no key, and n9 has left the cluster.
func (b *planText) wireGuard(t *Topology) {
	t.Others[2].Key = ""
	d := &wgtypes.Device{ListenPort: 9109, Peers: []wgtypes.Peer{samplePeer(2, sampleTime), samplePeer(9, sampleTime)}}
	peers := planPeers(d, t.Others, sampleTime)
	changes, _ := planPeerChanges(d, peers, map[wgtypes.Key]time.Time{{9}: sampleTime.Add(-drainTime)}, sampleTime)
	b.device(planWireGuard(*t))
	for _, c := range changes {
		if c.Remove {
			b.line("  remove peer n%d", c.PublicKey[0])
			continue
		}
		b.line("  set peer n%d endpoint %s keepalive %s", c.PublicKey[0], c.Endpoint, c.PersistentKeepaliveInterval)
		for _, allowed := range c.AllowedIPs {
			b.line("    allow %s", &allowed)
		}
	}
	t.Encryption.HeaderBytes = WireGuardHeaderBytes
	t.Encryption.Obstacles = map[string]Obstacle{}
	t.Encryption.chooseHops(peers, 7)
	b.line("  index 7, obstacles %v", t.Encryption.Obstacles)
}

func (b *planText) device(d device) {
	b.line("link %s mtu %d addresses %s", d.name, d.mtuBytes, d.addresses)
	for _, s := range d.sysctls {
		b.line("  sysctl %s = %s", s.path(d.name), s.value)
	}
}

func (b *planText) plan(p Plan) {
	for _, table := range p.guard {
		b.line("table %s %s addresses %s prefixes %s", nft.FamilyName(table.Family), table.Name, table.Set, table.Prefixes)
		for _, chain := range table.Chains {
			b.line("  %s", nfttext.Chain(chain))
			for _, rule := range chain.Rules {
				b.line("    %s", nfttext.Rule(table.Family, rule, nil))
			}
		}
	}
	if d := p.vxlan; d != nil {
		b.device(d.device)
		b.line("  mac %s port %d", d.mac, d.port)
		if d.source.IsValid() {
			b.line("  source %s", d.source)
		}
	}
	byBytes := func(a, b endpoint.MAC) int { return slices.Compare(a[:], b[:]) }
	for _, mac := range slices.SortedFunc(maps.Keys(p.hops), byBytes) {
		b.line("  forward %s to %s link %d", mac, p.hops[mac].to, p.hops[mac].link)
	}
	for _, n := range slices.Concat(p.neighbours[endpoint.IPv4], p.neighbours[endpoint.IPv6]) {
		b.line("  neighbour %s is %s", n.addr, n.mac)
	}
	for _, r := range p.routes {
		b.line("route %s via %s", r.to, r.via)
	}
}
