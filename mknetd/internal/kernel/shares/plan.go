package shares

import (
	"cmp"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/kernel/conntrack"
)

// Marks of a resource, in percent of its size.
const (
	floodAt  = 75
	refuseAt = 92 // of open connections; 50,000 are 90 % of the ports
	cutAt    = 95
)

// eviction has the marks at which the eviction of idle flows begins and stops. It takes
// seconds, so it begins well before flows fail.
type eviction struct{ pressureAt, relievedAt int }

var (
	tableEviction = eviction{pressureAt: 60, relievedAt: 35}

	// If a flow's own port is taken, the kernel tries five short runs of ports and then drops the
	// packet (net/netfilter/nf_nat_core.c). NAT keeps source ports, so they crowd in Linux's
	// ephemeral range, which is 51 % of all. If that range is nearly full, all five runs can fail.
	portEviction = eviction{pressureAt: 40, relievedAt: 20}
)

// Claim is an endpoint's use of a resource.
type Claim struct {
	Endpoint netip.Addr // its IPv4 address
	Resource Resource
}

// owners leads from each address of an endpoint to its first one. So an endpoint has one share
// for both families.
type owners map[conntrack.Address]conntrack.Address

// plan is the answer to one reading of the table.
type plan struct {
	retire, cut []*conntrack.Entry
	refused     []Claim // have more open connections than their share
	flooding    []Claim // have more new flows than they leave free

	largest  float64 // the largest part of its share that an endpoint's open connections use
	most     int     // entries of the endpoint with the most
	headroom int     // new entries until a resource can be under pressure
}

// usage is the use of one resource.
type usage struct {
	Resource
	eviction
	size  int
	flows []*flow
	// foreign counts entries of the host and of other machines, but only those that the
	// kernel would keep. So a SYN flood from outside restricts no endpoint.
	foreign int
}

func (u *usage) mark(percent int) int { return u.size * percent / 100 }

// count returns the flows in a range of stages by endpoint, and their sum. The foreign
// entries are one more user.
func (u *usage) count(from, to stage) (each map[conntrack.Address]int, sum int) {
	each, sum = map[conntrack.Address]int{{}: u.foreign}, u.foreign
	for _, f := range u.flows {
		if from <= f.stage && f.stage <= to {
			each[f.owner]++
			sum++
		}
	}
	return each, sum
}

// evict takes flows in a range of stages, in order, from endpoints with more than share.
func (u *usage) evict(from, to stage, each map[conntrack.Address]int, share int) (taken []*conntrack.Entry) {
	for _, f := range u.flows {
		if from <= f.stage && f.stage <= to && each[f.owner] > share {
			each[f.owner]--
			f.stage = leaving
			taken = append(taken, f.Entry)
		}
	}
	return taken
}

// decide makes the plan for a table with room for tableSize entries.
func decide(entries []conntrack.Entry, endpoints owners, l lifetimes, tableSize, ports int) plan {
	p := plan{headroom: ports * portEviction.pressureAt / 100}
	all := usage{eviction: tableEviction, size: tableSize}
	flows := make([]flow, 0, len(entries))
	servers, begun := map[Resource][]*flow{}, map[conntrack.Address]int{}
	for i := range entries {
		e := &entries[i]
		owner, ours := endpoints[e.Original.From]
		if !ours {
			if e.Assured && !e.Closed() {
				all.foreign++
			}
			continue
		}
		flows = append(flows, l.classify(e))
		f := &flows[len(flows)-1]
		f.owner = owner
		all.flows = append(all.flows, f)
		if r, ok := portsOf(e); ok {
			servers[r] = append(servers[r], f)
		}
		if e.Zone == 0 { // as connectionLimit counts
			begun[e.Original.From]++
			p.most = max(p.most, begun[e.Original.From])
		}
	}
	for r, flows := range servers {
		if len(flows) > ports/100 { // a scan has many servers with one flow each
			p.relieve(&usage{Resource: r, eviction: portEviction, size: ports, flows: flows})
		}
	}
	p.relieve(&all)
	return p
}

// relieve adds the steps for one resource. Without pressure there are none.
func (p *plan) relieve(u *usage) {
	connections, _ := u.count(open, open)
	share := max(conntrack.FairShare(connections, u.mark(refuseAt)), 1)
	delete(connections, conntrack.Address{})
	for a, n := range connections {
		p.largest = max(p.largest, min(float64(n)/float64(share), 1))
		if n > share {
			p.refused = append(p.refused, Claim{a.Addr(), u.Resource})
		}
	}
	_, used := u.count(finished, open)
	if used > u.mark(u.pressureAt) {
		slices.SortFunc(u.flows, func(a, b *flow) int {
			return cmp.Or(cmp.Compare(a.stage, b.stage), cmp.Compare(b.idleSeconds, a.idleSeconds))
		})
		if used > u.mark(floodAt) {
			p.stopFloods(u)
		}
		each, _ := u.count(finished, open)
		p.retire = append(p.retire, u.evict(finished, silent, each, conntrack.FairShare(each, u.mark(u.relievedAt)))...)
		each, _ = u.count(open, open)
		p.cut = append(p.cut, u.evict(open, open, each, conntrack.FairShare(each, u.mark(cutAt)))...)
		_, used = u.count(finished, open)
	}
	p.headroom = min(p.headroom, max(u.mark(u.pressureAt)-used, u.mark(cutAt-refuseAt)))
}

// stopFloods finds endpoints with more new flows than they leave free, and takes the excess.
func (p *plan) stopFloods(u *usage) {
	_, needed := u.count(opening, open)
	each, _ := u.count(opening, opening)
	delete(each, conntrack.Address{})
	for a, n := range each {
		if n > max(u.size-needed, u.size/64) { // a full resource does not make every user a flood
			p.flooding = append(p.flooding, Claim{a.Addr(), u.Resource})
		} else {
			delete(each, a)
		}
	}
	_, connections := u.count(open, open)
	p.cut = append(p.cut, u.evict(opening, opening, each, conntrack.FairShare(each, max(u.size-connections, 0)/4))...)
}
