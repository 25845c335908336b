package firewall

import (
	"context"
	"crypto/sha512"
	"fmt"
	"net/netip"
	"slices"
	"strconv"

	"mknet/spec/endpoint"
)

// publishedInIPTables returns the ports of portmap's backend iptables. Rules of other kinds give zero values.
func (f *Firewall) publishedInIPTables(ctx context.Context) (all []Mapping, _ error) {
	jumps, err := f.jumpsOfPortmap(ctx)
	if err != nil || len(jumps) == 0 {
		return nil, err
	}
	var containers []place
	for _, text := range jumps {
		at := place{"nat", parseRule(text).target}
		if Publishes(at.table, at.chain) && !slices.Contains(containers, at) {
			containers = append(containers, at)
		}
	}
	chains, err := f.read(ctx, containers)
	for _, rules := range chains {
		for _, text := range rules {
			r := parseRule(text)
			number, _ := strconv.ParseUint(r.matches["--dport"], 10, 16)
			host, _ := netip.ParsePrefix(r.matches["-d"])
			to, _ := netip.ParseAddrPort(r.options["--to-destination"])
			all = append(all, Mapping{Port: Port{r.matches["-p"], uint16(number)}, Host: host.Addr(), To: to})
		}
	}
	return all, err
}

// jumpsOfPortmap returns the rules that lead to the containers' chains.
func (f *Firewall) jumpsOfPortmap(ctx context.Context) ([]string, error) {
	in := place{"nat", "PREROUTING"}
	entries, err := f.readBuiltins(ctx, []builtin{{place: in}})
	if err != nil || !slices.ContainsFunc(entries[in], func(e entry) bool { return e.Target == portmapChain }) {
		return nil, err
	}
	chains, err := f.read(ctx, []place{{"nat", portmapChain}})
	return chains[portmapChain], err
}

// RemovePortmap removes the rules that portmap has made for a container of release 0.5 or 0.6.
func (f *Firewall) RemovePortmap(ctx context.Context, of endpoint.Attachment) error {
	const nameLength = 28 // the longest that iptables takes
	chain := fmt.Sprintf("CNI-DN-%x", sha512.Sum512([]byte(of.Network+of.ContainerID)))[:nameLength]
	return f.inEach(func(f *Firewall) error {
		chains, err := f.read(ctx, []place{{"nat", portmapChain}})
		if err != nil {
			return err
		}
		lines := script{"nat": {":" + chain + " - [0:0]"}}
		for _, text := range chains[portmapChain] {
			if parseRule(text).target == chain {
				lines.add("nat", "-D "+portmapChain+" "+text)
			}
		}
		lines.add("nat", "-X "+chain)
		return f.write(ctx, lines)
	})
}
