package firewall

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"mknet/mknetd/internal/kernel/datapath/bpf"
)

const lastLowPort, lastPort = 1023, 65535

// natPorts are those that NAT gives to a flow in place of its own. Most services have lower ones.
var natPorts = span{10000, lastPort}

// NATPorts returns how many flows of a protocol all endpoints together can have to one server.
func NATPorts() int { return natPorts.size() }

var protocols = []string{"tcp", "udp"}

// nodePorts is the default range of Kubernetes. kube-proxy has no sockets on them.
var nodePorts = span{30000, 32767}

// span is a range of ports.
type span struct{ first, last int }

func (s span) size() int { return s.last - s.first + 1 }

func (s span) text(dash string) string {
	if s.size() == 1 {
		return fmt.Sprint(s.first)
	}
	return fmt.Sprint(s.first, dash, s.last)
}

func (s span) match(protocol string) string {
	return "-p " + protocol + " -m " + protocol + " --sport " + s.text(":") + " "
}

// masquerade keeps a source port that is in the span and free, and else takes another of it.
func (s span) masquerade() string { return "-j MASQUERADE --to-ports " + s.text("-") }

// Ports says which of the host's ports are published or served.
type Ports struct {
	Taken []Port    // NAT gives them to no flow
	Own   []Mapping // except to flows from these ports of endpoints
}

// SetPorts changes the rules for source ports, and no others.
func (f *Firewall) SetPorts(ctx context.Context, p Ports) error {
	if err := f.lock(ctx); err != nil {
		return err
	}
	defer f.unlock()
	before := f.portChains()
	f.ports = p
	lines := script{}
	for i, c := range f.portChains() {
		if f.ensured && !slices.Equal(c.rules, before[i].rules) {
			lines.add(c.table, "-F "+c.chain)
			lines.add(c.table, each(c.rules, "-A "+c.chain+" %s")...)
		}
	}
	if len(lines) == 0 {
		return nil
	}
	if err := f.write(ctx, lines); refused(err) {
		return nil // the chains are gone, and their repair has the new ports
	} else if err != nil {
		return err
	}
	return f.learnForm(ctx, f.portChains())
}

// portChains translate a flow. It keeps its source port, unless the port is the host's or a
// low one of a child. If another flow to the server has the port, the kernel takes another.
func (f *Firewall) portChains() []chain {
	var draw []string
	keep := append(ownPortRules(f.ports.Own), fmt.Sprintf("-m mark --mark %#x/%#[1]x -j %s", bpf.MarkPortServed, randomChain))
	for _, protocol := range protocols {
		for _, s := range f.taken(protocol) {
			keep = append(keep, s.match(protocol)+"-j "+randomChain)
		}
		keep = append(keep,
			span{0, lastLowPort}.match(protocol)+"-m mark ! --mark "+masqMark+" -j "+randomChain, // servers such as NFS trust low ports
			natPorts.match(protocol)+natPorts.masquerade())
		draw = append(draw, f.drawRules(protocol)...)
	}
	return []chain{{place{"nat", randomChain}, draw}, {place{"nat", "MKNET-MASQUERADE"}, append(keep, "-j MASQUERADE")}}
}

// taken returns the taken ports in order, joined to spans.
func (f *Firewall) taken(protocol string) (joined []span) {
	var all []span
	if f.inCluster {
		all = append(all, nodePorts)
	}
	for _, p := range f.ports.Taken {
		if p.Protocol == protocol {
			all = append(all, span{int(p.Number), int(p.Number)})
		}
	}
	slices.SortFunc(all, func(a, b span) int { return a.first - b.first })
	for _, s := range all {
		if n := len(joined) - 1; n >= 0 && s.first <= joined[n].last+1 {
			joined[n].last = max(joined[n].last, s.last)
		} else {
			joined = append(joined, s)
		}
	}
	return joined
}

// ownPortRules let a flow from a published port leave by the host's port that leads back to
// it. A range of ports that are the same on both sides needs one rule.
func ownPortRules(own []Mapping) (rules []string) {
	own = slices.SortedFunc(slices.Values(own), func(a, b Mapping) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), a.To.Compare(b.To), cmp.Compare(a.Number, b.Number))
	})
	same := func(m Mapping) bool { return m.Number == m.To.Port() }
	for len(own) > 0 {
		m, n := own[0], 1
		for n < len(own) && same(m) && same(own[n]) && own[n].To.Addr() == m.To.Addr() && own[n].Port == (Port{m.Protocol, m.Number + uint16(n)}) {
			n++
		}
		inside, outside := int(m.To.Port()), int(m.Number)
		rules = append(rules, "-s "+only(m.To.Addr())+" "+span{inside, inside + n - 1}.match(m.Protocol)+span{outside, outside + n - 1}.masquerade())
		own = own[n:]
	}
	return rules
}
