package firewall

import (
	"context"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// The chains by which portmap masquerades the flows from localhost, and from a container to itself.
const portmapMark, portmapMasquerade = "CNI-HOSTPORT-SETMARK", "CNI-HOSTPORT-MASQ"

// Wiring describes the rules around a Mapping's DNAT in iptables, for portmap's default settings.
type Wiring struct {
	Unreached bool // a jump or a shared rule is missing; another ADD restores it
	Unmarked  bool // a rule before the DNAT is missing; another ADD would put it behind
	AnyTarget bool // a jump has no condition that spares a destination
}

// Wires returns true if the loss of a rule in this chain can change a Wiring.
func Wires(table, chain string) bool {
	return table == "nat" && slices.Contains([]string{"OUTPUT", "POSTROUTING", portmapMark, portmapMasquerade}, chain)
}

func (f *Firewall) publishedInIPTables(ctx context.Context) (all []Mapping, _ error) {
	top, whole, err := f.sharedOfPortmap(ctx)
	if err != nil || len(top) == 0 {
		return nil, err
	}
	var containers []place
	jumps := map[string][]rule{}
	for _, text := range top {
		r := parseRule(text)
		if jumps[r.target] == nil && Publishes("nat", r.target) {
			containers = append(containers, place{"nat", r.target})
		}
		jumps[r.target] = append(jumps[r.target], r)
	}
	chains, err := f.read(ctx, containers)
	for name, rules := range chains {
		for _, m := range mappingsIn(rules) {
			own := jumpsFor(m.Port, jumps[name])
			m.Unreached = !whole || len(own) == 0
			m.AnyTarget = slices.ContainsFunc(own, func(r rule) bool { return r.matches["! -d"] == "" })
			all = append(all, m)
		}
	}
	return all, err
}

// sharedOfPortmap returns the jumps to the containers' chains, and whether all other shared rules exist.
func (f *Firewall) sharedOfPortmap(ctx context.Context) (top []string, whole bool, _ error) {
	in := place{"nat", "PREROUTING"}
	local := place{"nat", "OUTPUT"}
	out := place{"nat", "POSTROUTING"}
	entries, err := f.readBuiltins(ctx, []builtin{{place: in}, {place: local}, {place: out}})
	leads := func(from place, to string) bool {
		return slices.ContainsFunc(entries[from], func(e entry) bool { return e.Target == to })
	}
	if err != nil || !leads(in, portmapChain) {
		return nil, false, err
	}
	wanted := []place{{"nat", portmapChain}}
	if leads(out, portmapMasquerade) { // else they may not exist, and the reading would be slow
		wanted = append(wanted, place{"nat", portmapMark}, place{"nat", portmapMasquerade})
	}
	chains, err := f.read(ctx, wanted)
	whole = leads(local, portmapChain) && len(chains[portmapMark]) > 0 && len(chains[portmapMasquerade]) > 0
	return chains[portmapChain], whole, err
}

// mappingsIn reads the chain of one container. Rules of other kinds give zero values.
func mappingsIn(rules []string) (all []Mapping) {
	marks := map[Mapping]int{}
	for _, text := range rules {
		r := parseRule(text)
		number, _ := strconv.ParseUint(r.matches["--dport"], 10, 16)
		host, _ := netip.ParsePrefix(r.matches["-d"])
		m := Mapping{Port: Port{r.matches["-p"], uint16(number)}, Host: host.Addr()}
		if r.target == portmapMark {
			marks[m]++
			continue
		}
		to, _ := netip.ParseAddrPort(r.options["--to-destination"])
		needed := 1 // for the container itself
		if to.Addr().Is4() {
			needed++ // for 127.0.0.1
		}
		m.Unmarked = marks[m] < needed
		m.To = to
		all = append(all, m)
	}
	return all
}

func jumpsFor(p Port, jumps []rule) (own []rule) {
	for _, r := range jumps {
		numbers := strings.Split(r.matches["--dports"], ",")
		if r.matches["-p"] == p.Protocol && slices.Contains(numbers, strconv.Itoa(int(p.Number))) {
			own = append(own, r)
		}
	}
	return own
}
