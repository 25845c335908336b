package datapath

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/policymodel"
)

// The programs and the model agree for random rules and packets. Sets have 1 rule up to
// the limit. Many packets use values at the edges of rules. One endpoint only sends and
// the other only receives, so that no packet is a reply by accident.
//
// MKNET_POLICY_FUZZ=1000000 sets the number of packets.
func TestPolicyDifferential(t *testing.T) { inEachFamily(t, testPolicyDifferential) }

func testPolicyDifferential(t *testing.T, cfg Config) {
	const perSet = 3000
	total := longRun(t, 42_000)
	cfg.Flows = 65536
	l := newPolicyLab(t, cfg, endpoint.Multikernel, "10.9.0.10", "10.9.0.20", "10.9.0.30", "10.9.0.40")
	r := rand.New(rand.NewPCG(1, uint64(total)))
	begin, denied, done := time.Now(), 0, 0
	for n := 0; done < total; n++ {
		rules := []int{1, 16, 64, 65, 256, 257, 1024}[n%7]
		objects := randomDocuments(r, rules)
		near := edgesOf(objects)
		mixFamilies(r, objects, cfg.IPv6)
		l.apply(objects)
		want := map[policy.Reason]uint64{}
		before := l.reasons(nil)
		for range min(perSet, total-done) {
			d := policy.Directions[r.IntN(2)]
			self := int(d) - 1
			p, judged := randomPolicyPacket(r, near)
			if d == policy.Egress {
				p.src, judged.Source = l.eps[self].Address, l.eps[self].Address
			} else {
				p.dst, judged.Destination = l.eps[self].Address, l.eps[self].Address
			}
			if cfg.IPv6 && slices.Contains([]uint8{0, 43, 44, 58, 60}, p.proto) {
				continue // in IPv6 these are no protocols of their own
			}
			judged.Source, judged.Destination = l.onWire(judged.Source), l.onWire(judged.Destination)
			model := l.world.Judge(d, l.eps[self].Address, judged)
			if got := l.pass(d, self, p); got != model.Allowed {
				t.Fatalf("set %d (%d rules), %s %+v: programs say %t, the model %+v", n, rules, d, judged, got, model)
			}
			if !model.Allowed {
				denied++
				want[model.Reason]++
			}
			done++
		}
		got := l.reasons(before)
		for _, reason := range []policy.Reason{policy.ACLDrop, policy.GroupDrop, policy.NoTable} {
			if got[reason] != want[reason] {
				t.Errorf("set %d: %d packets were dropped by %q, the model drops %d", n, got[reason], reason, want[reason])
			}
		}
	}
	t.Logf("%d verdicts (%d denied) in %s", done, denied, time.Since(begin).Round(time.Millisecond))
}

// randomDocuments returns an ACL and three groups, with up to n rules for each
// direction. It uses few different values, so that rules overlap.
func randomDocuments(r *rand.Rand, n int) []policy.Object {
	header := func(k policy.Kind, name string) policy.Header {
		return policy.Header{APIVersion: policy.APIVersion, Kind: k, Metadata: policy.Metadata{Name: name}}
	}
	acl := &policy.NetworkACL{Header: header(policy.KindNetworkACL, "acl")}
	aclRules := func() (out []policy.ACLRule) {
		for i := range n {
			rule := policy.ACLRule{Priority: uint16((i+1)*61%65535 + 1), Action: policy.Allow, Protocol: randomProtocol(r)}
			if r.IntN(2) == 0 {
				rule.Action = policy.Deny
			}
			if r.IntN(8) > 0 {
				rule.CIDR = randomPrefix(r, n)
			}
			rule.Ports = randomPorts(r, rule.Protocol)
			out = append(out, rule)
		}
		return out
	}
	acl.Spec.Ingress, acl.Spec.Egress = aclRules(), aclRules()
	objects := []policy.Object{acl}
	names := []string{"web", "db", "ops"}
	for _, name := range names {
		g := &policy.SecurityGroup{Header: header(policy.KindSecurityGroup, name)}
		peers := func() (out []policy.Peer) {
			for range 1 + r.IntN(3) {
				if r.IntN(2) == 0 {
					out = append(out, policy.Peer{Group: &policy.Ref{Name: names[r.IntN(3)]}})
				} else {
					out = append(out, policy.Peer{CIDR: randomPrefix(r, n)})
				}
			}
			return out
		}
		for range 1 + r.IntN(n) {
			p := randomProtocol(r)
			g.Spec.Ingress = append(g.Spec.Ingress, policy.GroupIngress{From: peers(), Protocol: p, Ports: randomPorts(r, p)})
		}
		for range r.IntN(n + 1) {
			p := randomProtocol(r)
			g.Spec.Egress = append(g.Spec.Egress, policy.GroupEgress{To: peers(), Protocol: p, Ports: randomPorts(r, p)})
		}
		objects = append(objects, g)
	}
	at := &policy.Attachment{Header: header(policy.KindAttachment, "acl"), Spec: policy.AttachmentSpec{NetworkACL: &policy.Ref{Name: "acl"}, Pools: []string{"all"}}}
	if r.IntN(3) == 0 {
		at.Spec.Pools, at.Spec.Subnets = nil, []netip.Prefix{netip.MustParsePrefix("10.9.0.10/32")}
	}
	objects = append(objects, at)
	for i, name := range names {
		for _, ep := range r.Perm(4)[:r.IntN(4)] {
			objects = append(objects, &policy.Attachment{Header: header(policy.KindAttachment, fmt.Sprint(name, ep)), Spec: policy.AttachmentSpec{
				SecurityGroups: []policy.Ref{{Name: names[i]}}, Endpoints: []policy.Selector{{Name: fmt.Sprint("ep", ep)}},
			}})
		}
	}
	return objects
}

// mixFamilies moves most prefixes into the family of the packets, and the rest into the other one.
func mixFamilies(r *rand.Rand, objects []policy.Object, six bool) {
	move := func(p *netip.Prefix) {
		if !p.IsValid() || six == (r.IntN(8) == 0) {
			return
		}
		address, bits := twin(p.Addr()).As16(), p.Bits()+96
		if p.Bits() == 0 {
			bits = r.IntN(2) * r.IntN(97)
		} else if r.IntN(8) == 0 {
			address[r.IntN(12)] ^= 1 << r.IntN(8) // differs only in an earlier word
		}
		*p = netip.PrefixFrom(netip.AddrFrom16(address), bits).Masked()
	}
	moveAll := func(peers []policy.Peer) {
		for i := range peers {
			move(&peers[i].CIDR)
		}
	}
	for _, o := range objects {
		switch o := o.(type) {
		case *policy.NetworkACL:
			for i := range o.Spec.Egress {
				move(&o.Spec.Egress[i].CIDR)
				move(&o.Spec.Ingress[i].CIDR)
			}
		case *policy.SecurityGroup:
			for _, rule := range o.Spec.Ingress {
				moveAll(rule.From)
			}
			for _, rule := range o.Spec.Egress {
				moveAll(rule.To)
			}
		}
	}
}

func randomProtocol(r *rand.Rand) policy.Protocol {
	return []policy.Protocol{policy.AnyProtocol, 0, 1, policy.TCP, policy.TCP, policy.UDP, policy.UDP, policy.SCTP, 47, policy.ICMPv6, 255}[r.IntN(11)]
}

func randomPrefix(r *rand.Rand, n int) netip.Prefix {
	bits := []int{0, 1, 8, 16, 24, 28, 30, 31, 32, 32, 32, 32}
	if n > 256 { // the number of different intervals is limited
		bits = bits[4:]
	}
	p, _ := randomPeer(r).Prefix(bits[r.IntN(len(bits))])
	return p
}

func randomPeer(r *rand.Rand) netip.Addr {
	switch r.IntN(8) {
	case 0:
		return netip.AddrFrom4([][4]byte{{0, 0, 0, 0}, {255, 255, 255, 255}, {127, 255, 255, 255}, {128, 0, 0, 0}, {0, 0, 0, 1}}[r.IntN(5)])
	case 1, 2:
		return netip.AddrFrom4([4]byte{10, 9, 0, byte(10 * (1 + r.IntN(4)))}) // an endpoint
	}
	return netip.AddrFrom4([4]byte{10, 9, byte(r.IntN(2)), byte(r.IntN(256))})
}

func randomPorts(r *rand.Rand, p policy.Protocol) (out []policy.PortRange) {
	if !p.HasPorts() {
		return nil
	}
	at := 1
	for range r.IntN(4) { // sorted and without overlap, as documents need them
		at += 1 + r.IntN(40)*500
		to := min(at+r.IntN(3)*r.IntN(2000), 65535)
		if at > 65535 {
			break
		}
		out = append(out, policy.PortRange{From: uint16(at), To: uint16(to)})
		at = to + 1
	}
	return out
}

// ruleEdges are values at and beside the edges of rules.
type ruleEdges struct {
	addrs []netip.Addr
	ports []uint16
}

func edgesOf(objects []policy.Object) (out ruleEdges) {
	for _, o := range objects {
		rules, ok := o.(interface {
			Rules(policy.Direction) policy.Rules
		})
		if !ok {
			continue
		}
		for _, d := range policy.Directions {
			for _, rule := range rules.Rules(d).List {
				for _, c := range rule.CIDRs {
					first := c.Addr().As4()
					last := first
					for i := c.Bits(); i < 32; i++ {
						last[i/8] |= 0x80 >> (i % 8)
					}
					a, b := netip.AddrFrom4(first), netip.AddrFrom4(last)
					for _, x := range []netip.Addr{a, b, a.Prev(), b.Next()} {
						if x.IsValid() {
							out.addrs = append(out.addrs, x)
						}
					}
				}
				for _, p := range rule.Ports {
					out.ports = append(out.ports, p.From, p.To, p.From-1, p.To+1)
				}
			}
		}
	}
	return out
}

func randomPolicyPacket(r *rand.Rand, e ruleEdges) (ipv4, policymodel.Packet) {
	peer := randomPeer(r)
	if r.IntN(2) == 0 && len(e.addrs) > 0 {
		peer = e.addrs[r.IntN(len(e.addrs))]
	}
	proto := uint8(r.IntN(256))
	if p := randomProtocol(r); p != policy.AnyProtocol {
		proto = uint8(p)
	}
	port := uint16(r.IntN(65536))
	if r.IntN(3) > 0 && len(e.ports) > 0 {
		port = e.ports[r.IntN(len(e.ports))]
	}
	p := ipv4{src: peer, dst: peer, proto: proto}
	judged := policymodel.Packet{Source: peer, Destination: peer, Protocol: proto}
	sport := uint16(r.IntN(65536))
	switch proto {
	case protoTCP:
		p.payload = tcp(sport, port, []uint8{synFlag, ackFlag, synFlag | ackFlag}[r.IntN(3)])
	case protoUDP:
		p.payload = udp(sport, port)
	case protoSCTP:
		p.payload = sctp(sport, port)
	case protoICMP:
		p.payload = icmp([]uint8{0, 8, 13, 99}[r.IntN(4)], 0, r.Uint32())
	default:
		p.payload = make([]byte, r.IntN(12))
	}
	if policy.Protocol(proto).HasPorts() {
		judged.DestinationPort = port
	}
	return p, judged
}
