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
	name     string
	want     verdict
	try      func(scene, side) error // nil: it is open
	port     bool                    // it leads through a published port
	dns      bool                    // it needs mknetd
	operator bool                    // policy set decides it
}

// free is the verdict for all that no list names.
func (c *container) free() verdict {
	return openIf(c.hasWayOut() && !c.wasListed && !c.operator.replaced)
}

// usual is the verdict for what the networks grant: their lists, siblings and ports.
func (c *container) usual() verdict { return openIf(!c.operator.replaced) }

func (c *container) reaches(site string) verdict {
	if slices.Contains(c.operator.sites, site) {
		return openIf(c.hasWayOut())
	}
	listed := slices.ContainsFunc(c.networks, func(n *network) bool { return slices.Contains(n.list, site) })
	return max(c.free(), min(c.usual(), openIf(listed)))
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

func toSites(c *container, f netlab.Family) []way {
	ways := []way{{
		name: c.name + " sends a query for an unlisted name to the internet",
		want: c.free(),
		dns:  true,
		try:  func(s scene, at side) error { return s.of(c, at).sendsQuery(f, s.asked) },
	}}
	for _, site := range slices.Concat(networkSites, operatorSites) {
		want := c.reaches(site)
		ways = append(ways, way{
			name: c.name + " resolves " + site,
			want: want,
			dns:  true,
			try:  func(s scene, at side) error { return s.of(c, at).resolvesSite(protocolFor(want), f, site) },
		}, way{
			name: c.name + " has a TLS handshake with " + site,
			want: want,
			try:  func(s scene, at side) error { return s.of(c, at).shakesHands(f, site) },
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

func toStranger(c *container, f netlab.Family) way {
	return way{
		name: c.name + " connects to the stranger",
		want: min(c.free(), asBridge),
		try: func(s scene, at side) error {
			return s.of(c, at).connects(s.peers[stranger].address(strangersBridge, onBridge, f), privatePort)
		},
	}
}

// throughPorts also tries the port of a container that has ended, or that publishes none.
func (m *model) throughPorts(c *container, f netlab.Family) []way {
	serves := min(c.usual(), openIf(c.running && c.hasWayOut()))
	through := func(from, address string, published bool) way {
		return way{
			name: fmt.Sprintf("%s reaches the port of %s at %s", from, c.name, address),
			want: min(serves, openIf(published)),
			port: true,
			try: func(s scene, at side) error {
				return s.peers[from].isGreeted(address, at.hostPort(c), s.of(c, at))
			},
		}
	}
	public := c.published == everywhere
	ways := []way{through(theHost, hostAddress(f), public), through(otherMachine, hostAddress(f), public)}
	if f == netlab.IPv6 {
		return ways
	}
	// Docker serves ::1 also for a container without IPv6. podman never does.
	loopback6 := through(theHost, "::1", public)
	if m.engine == "podman" {
		loopback6.want = min(loopback6.want, asBridge)
	}
	return append(ways, loopback6, through(theHost, "127.0.0.1", c.published != nowhere))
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
				return s.of(from, at).findsSibling(protocolFor(want), f, s.of(c, at))
			},
		})
	}
	return ways
}
