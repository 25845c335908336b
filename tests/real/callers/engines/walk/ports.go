package walk

import (
	"fmt"
	"slices"

	"mknet/tests/lab/netlab"
)

// serves is the verdict for a client that needs at least this binding.
func (c *container) serves(needed binding) verdict {
	return min(c.usual(), openIf(c.running && c.hasWayOut() && c.published >= needed))
}

// throughPorts also tries the port of a container that has ended, or that publishes none.
func (m *model) throughPorts(c *container, f netlab.Family) []way {
	public := c.serves(everywhere)
	ways := []way{
		throughPort(theHost, c, hostAddress(f), public),
		throughPort(otherMachine, c, hostAddress(f), public),
		throughPort(stranger, c, hostAddress(f), public),
	}
	for _, from := range m.running() {
		want := from.free()
		if slices.ContainsFunc(c.networks, from.on) { // after DNAT, it may be a connection between siblings
			want = max(want, min(from.usual(), asBridge))
		}
		if sharesAWayOut(from, c) {
			want = max(want, from.usual())
		}
		w := throughPort(from.name, c, hostAddress(f), min(want, public))
		w.uncompared = from == c // podman's bridges may drop this, but a container gains nothing by reaching itself
		ways = append(ways, w)
	}
	if c.running {
		ways = append(ways, throughUDPPort(c, hostAddress(f)))
	}
	if f == netlab.IPv6 {
		return ways
	}
	// Docker serves ::1 also for a container without IPv6. podman never does.
	loopback6 := throughPort(theHost, c, "::1", public)
	if m.engine == "podman" {
		loopback6.want = min(public, asBridge)
	}
	return append(ways, loopback6, throughPort(theHost, c, "127.0.0.1", c.serves(onLoopback)))
}

// sharesAWayOut reports whether DNAT must lead a client to a network that it shares with the server. That is so if
// one of the two has all networks of the other, apart from internal ones.
func sharesAWayOut(client, server *container) bool {
	covers := func(a, b *container) bool {
		return b.hasWayOut() && !slices.ContainsFunc(b.networks, func(n *network) bool { return !n.internal && !a.on(n) })
	}
	return covers(server, client) || covers(client, server)
}

func throughPort(from string, c *container, address string, want verdict) way {
	return way{
		name: fmt.Sprintf("%s reaches the port of %s at %s", from, c.name, address),
		want: want,
		port: true,
		try: func(s scene, at side) error {
			client, hasTwin := s.peers[at.name(from)]
			if !hasTwin {
				client = s.peers[from]
			}
			return client.isGreeted(address, at.hostPort(c), s.of(c, at))
		},
	}
}

// throughUDPPort has the twin's TCP port as its control, because a twin with two networks may reply
// from the wrong address. Its port is open all the same.
func throughUDPPort(c *container, address string) way {
	tcp := throughPort(otherMachine, c, address, c.serves(everywhere))
	udp := tcp
	udp.name += " with UDP"
	udp.try = func(s scene, at side) error {
		if at == onBridge {
			return tcp.try(s, at)
		}
		return s.peers[otherMachine].getsEcho(s.t, address, at.hostPort(c), s.of(c, at))
	}
	return udp
}
