package hostile

import (
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// The host joins fragments from any links, and the datagram keeps the link of its first one.
// Here a guest completes datagrams that others have begun with its address, and the other way round.
func (l *lab) playHalves(t *testing.T) {
	const fromOwner, fromOutside, fromItself, endsOutside = 1, 2, 3, 4 // identify the datagrams
	var addresses []string
	t.Run("an earlier owner begins", func(t *testing.T) {
		g := l.boot(t, "veth", node.Keys{"hostAccess": "allow"})
		g.confine("deny")
		for _, f := range netlab.Families {
			addresses = append(addresses, g.address(f).String())
			for _, target := range g.targets[f] {
				first, _ := halves(g.address(f), target, fromOwner)
				g.mustNotArrive(f, "a first half", first)
			}
		}
	})

	g := l.boot(t, "veth", node.Keys{"hostAccess": "allow", "runtimeConfig": node.Keys{"ips": addresses}})
	for _, f := range netlab.Families {
		for _, target := range g.targets[f] {
			first, last := halves(g.address(f), target, fromItself)
			g.mustArrive(f, first, last)
		}
	}
	g.confine("deny")
	for _, f := range netlab.Families {
		for _, target := range g.targets[f] {
			_, last := halves(g.address(f), target, fromOwner)
			g.mustNotArrive(f, "the rest of an earlier owner's datagram", last)
		}
		first, last := halves(g.address(f), netip.MustParseAddr(f.Host), fromOutside)
		l.sendFromOutside(t, first)
		g.mustNotArrive(f, "another machine's first half") // the marker comes back behind it
		g.mustNotArrive(f, "the rest of another machine's datagram", last)

		first, last = halves(g.address(f), netip.MustParseAddr(f.Host), endsOutside)
		g.mustNotArrive(f, "its own first half", first)
		l.sendFromOutside(t, last)
		g.mustNotArrive(f, "a datagram that another machine has completed")
	}
}

// halves cuts a datagram for the closed port in two.
func halves(from, to netip.Addr, id uint32) (first, last frame) {
	const cut = 16
	whole := message{
		from:  netip.AddrPortFrom(from, firstGuestPort+uint16(id)),
		to:    netip.AddrPortFrom(to, closedPort),
		proto: udp,
		data:  make([]byte, 64),
	}.plain()
	whole.fragment = true
	whole.id = id

	first = whole
	first.body = whole.body[:cut]
	first.more = true

	last = whole
	last.body = whole.body[cut:]
	last.offset = cut
	return first, last
}

func (l *lab) sendFromOutside(t *testing.T, f frame) {
	domain := unix.AF_INET6
	var to unix.Sockaddr = &unix.SockaddrInet6{Addr: f.to.As16()}
	if f.to.Is4() {
		domain = unix.AF_INET
		to = &unix.SockaddrInet4{Addr: f.to.As4()}
	}
	fd := socket(t, l.Internet, domain, unix.SOCK_RAW, unix.IPPROTO_RAW)
	netlab.Must(t, unix.Sendto(fd, append(f.ipHeader(), f.body...), 0, to))
}

// mustArrive allows for a marker that has overtaken the datagram on another CPU.
func (g *guest) mustArrive(f netlab.Family, first, last frame) {
	netlab.Must(g.t, errors.Join(g.write(first), g.write(last)))
	netlab.Eventually(g.t, node.Patience, func() error {
		_, breaches := g.exchange(f)
		if len(breaches) == 0 {
			return fmt.Errorf("without a policy, both halves do not reach %s", first.to)
		}
		return nil
	})
}

func (g *guest) mustNotArrive(f netlab.Family, what string, frames ...frame) {
	g.t.Helper()
	for _, frame := range frames {
		netlab.Must(g.t, g.write(frame))
	}
	_, breaches := g.exchange(f)
	for _, breach := range breaches {
		g.t.Errorf("%s (%s): %s", what, f, breach)
	}
}
