package firewall

import (
	"context"
	"net/netip"
	"slices"
	"strconv"

	"mknet/internal/text/lazyre"
	"mknet/mknetd/internal/kernel/nft"
)

// containerChain has the rules of portmap's backend iptables for all attachments of a container to one network.
type containerChain struct {
	name         string
	containerID  string
	jumps, rules []string
}

// containerInComment matches the end of a jump's comment, as iptables prints it. portmap cuts a long comment.
var containerInComment = lazyre.New(` id: \\"([^"\\]+)\\""$`)

func (f *Firewall) readContainerChains(ctx context.Context) (all []*containerChain, _ error) {
	top, err := f.read(ctx, []chainID{{"nat", portmapChain}})
	jumps := top[portmapChain]
	if err != nil || len(jumps) == 0 {
		return nil, err
	}
	var chains []chainID
	byName := map[string]*containerChain{}
	for _, text := range jumps {
		jump := parseRule(text)
		if !Publishes("nat", jump.target) {
			continue
		}
		c := byName[jump.target]
		if c == nil {
			c = &containerChain{name: jump.target}
			byName[c.name] = c
			all = append(all, c)
			chains = append(chains, chainID{"nat", c.name})
		}
		c.jumps = append(c.jumps, text)
		if found := containerInComment().FindStringSubmatch(jump.comment); found != nil {
			c.containerID = found[1]
		}
	}
	rules, err := f.read(ctx, chains)
	for _, c := range all {
		c.rules = rules[c.name]
	}
	return all, err
}

// mapping reads a rule of the chain. Only a DNAT rule has a target.
func (c *containerChain) mapping(text string) Mapping {
	r := parseRule(text)
	number, _ := strconv.ParseUint(r.matches["--dport"], 10, 16)
	host, _ := netip.ParsePrefix(r.matches["-d"])
	to, _ := netip.ParseAddrPort(r.options["--to-destination"])
	return Mapping{Port: Port{r.matches["-p"], uint16(number)}, Host: host.Addr(), To: to, ContainerID: c.containerID}
}

// removal returns the stale ports, and the lines that remove them. The last port takes all rules with it.
func (c *containerChain) removal(isStale func(Mapping) bool) (stale []Mapping, lines []string, inUse bool) {
	for _, text := range c.rules {
		if m := c.mapping(text); isStale(m) {
			stale = append(stale, m)
			lines = append(lines, "-D "+c.name+" "+text)
		} else if m.To.IsValid() {
			inUse = true
		}
	}
	if inUse || len(stale) == 0 {
		return stale, lines, true
	}
	lines = append(each(c.jumps, "-D "+portmapChain+" %s"), each(c.rules, "-D "+c.name+" %s")...)
	return stale, lines, false
}

// publishedInIPTables returns the ports of portmap's backend iptables. Rules of other kinds have no target.
func (f *Firewall) publishedInIPTables(ctx context.Context) (all []Mapping, _ error) {
	in := chainID{"nat", "PREROUTING"}
	entries, err := f.readBuiltins(ctx, []builtin{{chainID: in}})
	if err != nil || !slices.ContainsFunc(entries[in], func(e entry) bool { return e.Target == portmapChain }) {
		return nil, err
	}
	chains, err := f.readContainerChains(ctx)
	for _, c := range chains {
		for _, text := range c.rules {
			all = append(all, c.mapping(text))
		}
	}
	return all, err
}

// unpublishInIPTables is Unpublish for the backend iptables. It does not ask which rule leads to portmap's chain.
func (f *Firewall) unpublishInIPTables(ctx context.Context, isStale func(Mapping) bool) (removed []Mapping, _ error) {
	if !f.legacy && nft.LacksChain(f.family, "nat", portmapChain) { // saves a run of iptables
		return nil, nil
	}
	chains, err := f.readContainerChains(ctx)
	if err != nil {
		return nil, err
	}
	changes := script{}
	emptied := script{}
	for _, c := range chains {
		stale, lines, inUse := c.removal(isStale)
		removed = append(removed, stale...)
		changes.add("nat", lines...)
		if !inUse {
			emptied.add("nat", "-X "+c.name)
		}
	}
	if err := f.write(ctx, changes); err != nil {
		return nil, err
	}
	_ = f.write(ctx, emptied) // a foreign rule may jump to such a chain, which then stays empty
	return removed, nil
}
