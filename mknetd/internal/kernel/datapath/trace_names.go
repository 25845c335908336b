package datapath

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/kernel/datapath/listed"
	"mknet/spec/endpoint"
)

// Resolved is an address that an endpoint has got for a name.
type Resolved struct {
	Addr    netip.Addr
	Private bool // only rules with private: true open it
}

// Lists reports whether the rules of the endpoint with this address list a domain name now.
func (d *Datapath) Lists(owner netip.Addr, text string) (bool, error) {
	m := d.learnedMaps()
	if m == nil {
		return false, nil
	}
	reply, err := listed.Ask(d.objects.InStack, new(m.Secret.Name(owner, text)), 0)
	return reply.InGroups || reply.InCluster, err
}

// learnedMaps returns nil if no rule has had a name.
func (d *Datapath) learnedMaps() *learned.Maps {
	d.resolving.mu.Lock()
	defer d.resolving.mu.Unlock()
	return d.resolving.maps
}

// Listed returns what the rules of the endpoint with this address say about a domain name,
// and the addresses that the endpoint has for the name now.
func (d *Datapath) Listed(owner netip.Addr, text string) (reply listed.Reply, open []Resolved, err error) {
	m := d.learnedMaps()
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

// Aliases returns, for each pattern, the names that have led an endpoint to a matching one by a CNAME, and have not
// expired.
func (d *Datapath) Aliases(gen endpoint.Generation, patterns []string) (_ map[string][]string, err error) {
	m := d.learnedMaps()
	if m == nil {
		return nil, nil
	}
	isWildcard := func(pattern string) bool { return strings.HasPrefix(pattern, "*") }
	var known []learned.Name
	if slices.ContainsFunc(patterns, isWildcard) {
		known, err = m.Targets(Identity(gen))
	}
	aliases := map[string][]string{}
	for _, pattern := range patterns {
		targets := []learned.Name{m.Secret.Name(netip.Addr{}, pattern)}
		if isWildcard(pattern) {
			hash := m.Secret.Pattern(pattern)
			targets = nil
			for i := range known {
				if slices.Contains(known[i].Hash[:], hash) {
					targets = append(targets, known[i])
				}
			}
		}
		for _, target := range targets {
			origins, failed := m.Origins(Identity(gen), &target)
			err = errors.Join(err, failed)
			for _, origin := range origins {
				aliases[pattern] = append(aliases[pattern], origin.String())
			}
		}
	}
	return aliases, err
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
