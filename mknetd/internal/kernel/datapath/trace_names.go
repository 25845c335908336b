package datapath

import (
	"fmt"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/kernel/datapath/listed"
	"mknet/spec/endpoint"
)

// Resolved is an address that an endpoint has got for a name.
type Resolved struct {
	Addr    netip.Addr
	Private bool // only rules with private: true open it
}

// Listed returns what the rules of the endpoint with this address say about a domain name,
// and the addresses that the endpoint has for the name now.
func (d *Datapath) Listed(owner netip.Addr, text string) (reply listed.Reply, open []Resolved, err error) {
	d.resolving.mu.Lock()
	m := d.resolving.maps
	d.resolving.mu.Unlock()
	if m == nil {
		return reply, nil, nil
	}
	name := m.Secret.Name(owner, text)
	reply, err = listed.Ask(d.objects.InStack, &name, 0)
	if err != nil || !reply.InGroups && !reply.InCluster {
		return reply, nil, err
	}
	live := func(s learned.Slot) bool { return s.ID == name.ID() && s.Expires >= learned.After(0) }
	var key learned.Key
	var entry learned.Entry
	all := m.Learned.Iterate()
	for all.Next(&key, &entry) {
		if key.Endpoint == reply.ID && !learned.IsMadeUp(netip.AddrFrom16(key.Address)) && slices.ContainsFunc(entry.Names[:], live) {
			open = append(open, Resolved{netip.AddrFrom16(key.Address).Unmap(), entry.Flags&learned.Private != 0})
		}
	}
	if err := all.Err(); err != nil {
		return reply, nil, fmt.Errorf("map learned: %w", err)
	}
	slices.SortFunc(open, func(a, b Resolved) int { return a.Addr.Compare(b.Addr) })
	return reply, open, nil
}

// Aliases returns the sorted names that have led an endpoint to one of the targets by a CNAME, and have not expired.
func (d *Datapath) Aliases(gen endpoint.Generation, targets []string) (aliases []string) {
	d.resolving.mu.Lock()
	m := d.resolving.maps
	d.resolving.mu.Unlock()
	if m == nil {
		return nil
	}
	for _, target := range targets {
		origins, _ := m.Origins(Identity(gen), new(m.Secret.Name(netip.Addr{}, target))) // only a warning depends on it
		for _, origin := range origins {
			aliases = append(aliases, origin.String())
		}
	}
	slices.Sort(aliases)
	return slices.Compact(aliases)
}

// NameServer returns a server of the resolver that an endpoint can send to, if there is one.
func (d *Datapath) NameServer() netip.Addr {
	var key [16]byte
	for all := d.objects.NamesServers.Iterate(); all.Next(&key, new(uint8)); {
		if a := netip.AddrFrom16(key).Unmap(); a.Is4() && !a.IsLoopback() {
			return a
		}
	}
	return netip.Addr{}
}
