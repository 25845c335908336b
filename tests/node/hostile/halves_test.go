package hostile

import (
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// The host joins fragments from any links, and the datagram keeps the link of its first one.
// Here a guest completes datagrams that others have begun with its address.
func (l *lab) playHalves(t *testing.T) {
	const fromOwner, fromOutside, fromItself = 1, 2, 3 // identify the datagrams
	var addresses []string
	t.Run("an earlier owner begins", func(t *testing.T) {
		g := l.boot(t, "veth", node.Keys{"hostAccess": "allow"})
		g.confine("deny")
		for _, f := range netlab.Families {
			addresses = append(addresses, g.address(f).String())
			for _, target := range g.targets[f] {
				first, _ := halves(g.address(f), target, fromOwner)
				g.wantBreaches(f, 0, "a first half", first)
			}
		}
	})

	g := l.boot(t, "veth", node.Keys{"hostAccess": "allow", "runtimeConfig": node.Keys{"ips": addresses}})
	for _, f := range netlab.Families {
		for _, target := range g.targets[f] {
			first, last := halves(g.address(f), target, fromItself)
			g.wantBreaches(f, 1, "both halves without a policy", first, last)
		}
	}
	g.confine("deny")
	for _, f := range netlab.Families {
		for _, target := range g.targets[f] {
			_, last := halves(g.address(f), target, fromOwner)
			g.wantBreaches(f, 0, "the rest of an earlier owner's datagram", last)
		}
		first, last := halves(g.address(f), netip.MustParseAddr(f.Host), fromOutside)
		l.sendFromOutside(t, first)
		netlab.Flush(t)
		g.wantBreaches(f, 0, "the rest of another machine's datagram", last)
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

func (g *guest) wantBreaches(f netlab.Family, want int, what string, frames ...frame) {
	g.t.Helper()
	for _, frame := range frames {
		netlab.Must(g.t, g.write(frame))
	}
	netlab.Flush(g.t)
	if _, got := g.exchange(f); len(got) != want {
		g.t.Errorf("%s, to %s: got the breaches %q, want %d", what, frames[0].to, got, want)
	}
}
