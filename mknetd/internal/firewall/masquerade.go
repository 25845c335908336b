package firewall

import (
	"cmp"
	"context"
	"fmt"
	"slices"
)

// NAT takes source ports from firstNATPort up. Those below stay for the host: if one of its
// own flows finds its port taken, the kernel moves it there.
const (
	lastLowPort  = 1023
	firstNATPort = 10000
	lastPort     = 65535
)

// portTaken marks a packet if the host has a socket on its source port. The data path sets it.
const portTaken = "0x10/0x10"

// randomChain gives a flow any free port.
const randomChain = "MKNET-RANDOM"

// maxSpans limits the rules on a host with very many sockets.
const maxSpans = 16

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

// without returns the widest parts that no taken span overlaps, the widest first.
func (s span) without(taken []span) (free []span) {
	taken = append(slices.Clone(taken), span{s.last + 1, s.last + 1})
	slices.SortFunc(taken, func(a, b span) int { return a.first - b.first })
	next := s.first
	for _, t := range taken {
		if part := (span{next, min(t.first-1, s.last)}); part.size() > 0 {
			free = append(free, part)
		}
		next = max(next, t.last+1)
	}
	slices.SortStableFunc(free, func(a, b span) int { return b.size() - a.size() })
	return free[:min(len(free), maxSpans)]
}

// Ports says which of the host's ports belong to somebody.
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

// portChains translate a flow. MASQUERADE takes one range, so there is a rule for each range
// between the host's ports.
func (f *Firewall) portChains() []chain {
	f.countNATPorts()
	var low, high, random []string
	for _, protocol := range protocols {
		taken := f.taken(protocol)
		// Servers such as NFS trust low ports, so children get none.
		for _, s := range (span{1, lastLowPort}).without(taken) {
			low = append(low, s.match(protocol)+"-m mark --mark "+masqMark+" "+s.masquerade())
		}
		free := natSpans(taken)
		for _, s := range free[1:] {
			high = append(high, s.match(protocol)+s.masquerade())
		}
		high = append(high, "-p "+protocol+" "+free[0].masquerade())
		random = append(random, randomRules(protocol, evenSpans(free))...)
	}
	keep := slices.Concat(ownPortRules(f.ports.Own), []string{"-m mark --mark " + portTaken + " -j " + randomChain}, low, crowdedRules(), high, []string{"-j MASQUERADE"})
	return []chain{{place{"nat", randomChain}, random}, {place{"nat", "MKNET-MASQUERADE"}, keep}}
}

func (f *Firewall) taken(protocol string) (taken []span) {
	if f.inCluster {
		taken = append(taken, nodePorts)
	}
	for _, p := range f.ports.Taken {
		if p.Protocol == protocol {
			taken = append(taken, span{int(p.Number), int(p.Number)})
		}
	}
	return taken
}

// natSpans returns at least one span. It leaves out narrow ones, which a few flows would fill.
func natSpans(taken []span) []span {
	all := span{firstNATPort, lastPort}
	free := all.without(taken)
	if len(free) == 0 {
		return []span{all}
	}
	narrow := free[0].size() / 64
	return slices.DeleteFunc(free, func(s span) bool { return s.size() < narrow })
}

// randomRules choose each port of the spans equally often.
func randomRules(protocol string, free []span) (rules []string) {
	left := 0
	for _, s := range free {
		left += s.size()
	}
	for _, s := range free {
		chance := ""
		if s.size() < left { // in steps that iptables prints without rounding
			chance = fmt.Sprintf("-m statistic --mode random --probability %.11f ", float64(2048*s.size()/left)/2048)
		}
		rules = append(rules, "-p "+protocol+" "+chance+s.masquerade()+" --random-fully")
		left -= s.size()
	}
	return rules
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
		rules = append(rules, "-s "+m.To.Addr().String()+"/32 "+span{inside, inside + n - 1}.match(m.Protocol)+span{outside, outside + n - 1}.masquerade())
		own = own[n:]
	}
	return rules
}
