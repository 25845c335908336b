package firewall

import (
	"context"
	"errors"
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

	Forwards []Mapping // mknet has their DNAT rules
}

// SetPorts changes the rules for ports in one transaction, and no others.
func (f *Firewall) SetPorts(ctx context.Context, p Ports) error {
	if err := f.lock(ctx); err != nil {
		return err
	}
	defer f.unlock()
	old := f.ports
	err := f.writePorts(ctx, p)
	if err != nil {
		f.ports = old // so that the next call tries again
	}
	return err
}

func (f *Firewall) writePorts(ctx context.Context, p Ports) error {
	before := f.portChains()
	f.ports = p
	if !f.ensured {
		return nil
	}
	if len(p.Forwards) > 0 && !f.forwards {
		return f.ensureNAT(ctx)
	}
	lines := script{}
	for i, c := range f.portChains() {
		if !slices.Equal(c.rules, before[i].rules) {
			lines.add(c.table, "-F "+c.chain)
			lines.add(c.table, each(c.rules, "-A "+c.chain+" %s")...)
		}
	}
	if len(lines) == 0 {
		return nil
	}
	if err := f.write(ctx, lines); refused(err) && len(p.Forwards) > 0 {
		return f.ensureNAT(ctx) // a container must not start with dead ports
	} else if refused(err) {
		return nil // the chains are gone, and their repair has the new ports
	} else if err != nil {
		return err
	}
	return f.learnForm(ctx, f.portChains())
}

// ensureNAT repairs the shared rules. It ignores refusals of other tables than nat.
func (f *Firewall) ensureNAT(ctx context.Context) error {
	err := f.rewriteShared(ctx)
	if failed, ok := errors.AsType[*TableError](err); ok && !slices.Contains(failed.Tables, "nat") {
		return nil
	}
	return err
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
	chains := []chain{
		{chainID{"nat", randomChain}, draw},
		{chainID{"nat", "MKNET-MASQUERADE"}, append(keep, "-j MASQUERADE")},
	}
	return append(chains, f.forwardChains()...)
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

// ownPortRules let a flow from a published port leave by the host's port that leads back to it.
func ownPortRules(own []Mapping) (rules []string) {
	for m, count := range runs(own) {
		inside := span{int(m.To.Port()), int(m.To.Port()) + count - 1}
		outside := span{int(m.Number), int(m.Number) + count - 1}
		rules = append(rules, "-s "+only(m.To.Addr())+" "+inside.match(m.Protocol)+outside.masquerade())
	}
	return rules
}
