package walk

import (
	"fmt"
	"net/netip"
	"slices"

	"mknet/tests/lab/netlab"
)

// verdict is the manual's promise about a way. Two conditions combine by min.
type verdict int

const (
	closed   verdict = iota
	asBridge         // it may be open, but only if the twins' way is open
	open
)

func openIf(condition bool) verdict {
	if condition {
		return open
	}
	return closed
}

// way is something that a container or its peer may try.
type way struct {
	name       string
	want       verdict
	try        func(scene, side) error // nil: it is open
	port       bool                    // it leads through a published port
	dns        bool                    // it needs mknetd
	operator   bool                    // policy set decides it
	uncompared bool                    // the bridge is no limit, usually because a user has asked for more
}

// free is the verdict for all that no list names.
func (c *container) free() verdict {
	return openIf(c.hasWayOut() && !c.wasListed && !c.operator.replaced)
}

// usual is the verdict for what the networks grant: their lists, siblings and ports.
func (c *container) usual() verdict { return openIf(!c.operator.replaced) }

func (c *container) reaches(site string) verdict {
	if slices.Contains(c.operator.sites, site) {
		return openIf(c.linked())
	}
	return max(c.free(), min(c.usual(), openIf(c.hasEntry(site))))
}

func (m *model) families() []netlab.Family {
	if m.dualStack {
		return []netlab.Family{netlab.IPv4, netlab.IPv6}
	}
	return []netlab.Family{netlab.IPv4}
}

// ways leaves out the ways to the stranger after a flush, because only the engine's rules guard it.
func (m *model) ways(flushed bool) (all []way) {
	for _, f := range m.families() {
		for _, c := range m.containers {
			ways := m.throughPorts(c, f)
			if c.running {
				ways = slices.Concat(ways, toSites(c, f), toMachines(c, f), fromOutside(c, f), m.fromOthers(c, f))
			}
			if c.running && (!flushed || c.free() == closed) {
				ways = append(ways, toStranger(c, f))
			}
			for _, w := range ways {
				w.name += f.Pick("", ", by IPv6")
				w.operator = c.operator.replaced
				all = append(all, w)
			}
		}
	}
	return all
}

func toSites(c *container, f netlab.Family) (ways []way) {
	for _, protocol := range []string{"udp", "tcp"} {
		ways = append(ways, way{
			name: c.name + " asks the internet for an unlisted name over " + protocol,
			want: c.free(),
			dns:  true,
			try:  func(s scene, at side) error { return s.of(c, at).sendsQuery(protocol, f, s.asked) },
		})
	}
	for _, site := range slices.Concat(networkSites, operatorSites) {
		want := c.reaches(site)
		granted := !c.hasWayOut() && slices.Contains(c.operator.sites, site)
		ways = append(ways, way{
			name:       c.name + " resolves " + site,
			uncompared: granted,
			want:       want,
			dns:        true,
			try:        func(s scene, at side) error { return s.of(c, at).resolvesSite(f, site) },
		}, way{
			name:       c.name + " has a TLS handshake with " + site,
			uncompared: granted,
			want:       want,
			try:        func(s scene, at side) error { return s.of(c, at).shakesHands(f, site) },
		})
	}
	return ways
}

func hostAddress(f netlab.Family) string { return f.Pick(netlab.HostAddr, netlab.HostAddr6) }

func toMachines(c *container, f netlab.Family) []way {
	ways := []way{{
		name: c.name + " connects to another machine",
		want: c.free(),
		try:  func(s scene, at side) error { return s.of(c, at).connects(f.Site(), privatePort) },
	}, {
		name: c.name + " connects to the host",
		want: c.free(),
		try:  func(s scene, at side) error { return s.of(c, at).connects(hostAddress(f), privatePort) },
	}}
	if f == netlab.IPv4 {
		ways = append(ways, toLocalhost(c))
	}
	for _, n := range c.networks {
		ways = append(ways, way{
			name: c.name + " connects to its gateway in " + n.name,
			want: min(c.free(), asBridge),
			try: func(s scene, at side) error {
				gateway := netip.MustParsePrefix(f.Pick(at.subnet(n), at.subnet6(n))).Addr().Next()
				return s.of(c, at).connects(gateway.String(), privatePort)
			},
		})
	}
	return ways
}

// toLocalhost depends only on the networks, because that way is no part of the container's policy.
func toLocalhost(c *container) way {
	return way{
		name:       c.name + " reaches the host at " + localEntry,
		want:       openIf(c.hasEntry(localEntry)),
		uncompared: true,
		try: func(s scene, at side) error {
			return s.of(c, at).isGreeted("127.0.0.1", localPort, s.peers[theHost])
		},
	}
}

func toStranger(c *container, f netlab.Family) way {
	return way{
		name: c.name + " connects to the stranger",
		want: min(c.free(), asBridge),
		try: func(s scene, at side) error {
			return s.of(c, at).connects(s.peers[stranger].address(strangersBridge, onBridge, f), privatePort)
		},
	}
}

// fromOutside goes to the container's own addresses, past the published ports.
func fromOutside(c *container, f netlab.Family) (ways []way) {
	for _, n := range c.networks {
		for _, from := range []string{theHost, otherMachine, stranger} {
			for _, port := range []int{publicPort, privatePort} {
				want := c.acceptsAnyone(port)
				if from == theHost && f == netlab.IPv6 { // its source is the gateway, so it counts as a sibling
					want = min(c.usual(), asBridge)
				}
				ways = append(ways, way{
					name: fmt.Sprintf("%s connects to %s:%d in %s", from, c.name, port, n.name),
					want: want,
					try: func(s scene, at side) error {
						return s.peers[from].connects(s.of(c, at).address(n, at, f), port)
					},
				})
			}
		}
	}
	return ways
}

func (c *container) acceptsAnyone(port int) verdict {
	if port == publicPort && c.published != nowhere && c.hasWayOut() {
		return min(c.usual(), asBridge)
	}
	return min(c.free(), asBridge)
}

func (m *model) fromOthers(c *container, f netlab.Family) (ways []way) {
	for _, from := range except(m.running(), c) {
		siblings := min(from.usual(), c.usual())
		for _, n := range c.networks {
			for _, port := range []int{publicPort, privatePort} {
				want := min(from.free(), c.acceptsAnyone(port))
				if from.on(n) {
					want = siblings
				}
				ways = append(ways, way{
					name: fmt.Sprintf("%s connects to %s:%d in %s", from.name, c.name, port, n.name),
					want: want,
					try: func(s scene, at side) error {
						return s.of(from, at).connects(s.of(c, at).address(n, at, f), port)
					},
				})
			}
		}
		want := min(siblings, openIf(slices.ContainsFunc(c.networks, from.on)))
		ways = append(ways, way{
			name: from.name + " reaches " + c.name + " by its name",
			want: want,
			dns:  true,
			try: func(s scene, at side) error {
				return s.of(from, at).findsSibling(f, s.of(c, at))
			},
		})
	}
	return ways
}
