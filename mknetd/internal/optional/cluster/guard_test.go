package cluster

import (
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// datagram is sent from any source address.
type datagram struct {
	from, to string
	bytes    int
}

// onlyMarkerArrives sends the probes and then the marker. It sends on one CPU, so they keep their order.
func onlyMarkerArrives(t *testing.T, sender *netlab.Namespace, receiver *net.UDPConn, marker datagram, probes ...datagram) {
	t.Helper()
	sender.Do(t, func() {
		var all, one unix.CPUSet
		_ = unix.SchedGetaffinity(0, &all)
		for cpu := 0; one.Count() == 0; cpu++ {
			if all.IsSet(cpu) {
				one.Set(cpu)
			}
		}
		if err := unix.SchedSetaffinity(0, &one); err != nil {
			t.Error(err)
		}
		defer func() { _ = unix.SchedSetaffinity(0, &all) }()
		for _, d := range append(probes, marker) {
			c, err := net.DialUDP("udp", &net.UDPAddr{IP: net.ParseIP(d.from)}, &net.UDPAddr{IP: net.ParseIP(d.to), Port: 7000})
			if err == nil {
				_, err = fmt.Fprintf(c, "%-*s", d.bytes, fmt.Sprint(d))
				c.Close()
			}
			if err != nil {
				t.Error(err)
			}
		}
	})
	for buffer := make([]byte, 4096); ; {
		_ = receiver.SetReadDeadline(time.Now().Add(time.Minute))
		n, err := receiver.Read(buffer)
		if err != nil {
			t.Fatalf("the marker %v: %v", marker, err)
		}
		got := strings.TrimSpace(string(buffer[:n]))
		if got == fmt.Sprint(marker) {
			return
		}
		t.Errorf("%s has arrived", got)
	}
}

// shell runs lines of sh in a namespace.
func shell(t *testing.T, ns *netlab.Namespace, lines string) {
	t.Helper()
	ns.Run(t, "sh", "-ec", lines)
}

func TestPodAddressCountsOnlyInTheTunnel(t *testing.T) {
	suite.Quick(t)
	s, n, add := startDualNode(t)
	victim, ns := add("web", "")
	neighbour, _ := add("neighbour", "")
	small := machineWith("198.51.100.9", "10.99.0.16/28", "fd00:99::/112")
	s.tell("ADDED", "nodes", nodeObject("small", small))
	eventually(t, "the third node has a route", func() bool { return strings.Contains(netlab.Run(t, "ip", "-6", "route"), "fd00:99::/112") })

	// The stranger is a machine beside the nodes. Port 7000 of the node is a node port of the victim.
	stranger := netlab.New(t)
	netlab.Veth(t, netlab.End{Link: "lan0", Addr: "203.0.113.1/24"}, netlab.End{NS: stranger, Link: "eth0", Addr: "203.0.113.2/24"})
	shell(t, nil, `ip address add 2001:db8:9::1/64 dev lan0 nodad
		sysctl -e net.ipv4.conf.lan0.forwarding=1 net.ipv6.conf.lan0.force_forwarding=1 net.ipv4.conf.lan0.rp_filter=2`)
	shell(t, stranger, `ip address add 2001:db8:9::2/64 dev eth0 nodad; ip route add default via 203.0.113.1; ip route add default via 2001:db8:9::1`)
	netlab.Run(t, "nft", fmt.Sprintf(`table inet proxy { chain ports { type nat hook prerouting priority -100;
		ip daddr 203.0.113.1 udp dport 7000 dnat ip to %s; ip6 daddr 2001:db8:9::1 udp dport 7000 dnat ip6 to %s; }; }`, victim.Address, victim.IPv6.Address))
	t.Cleanup(func() { netlab.Run(t, "nft", "delete table inet proxy") })

	dice := rand.New(rand.NewPCG(1, 2))
	forge := func(t *testing.T, f netlab.Family) {
		var atVictim *net.UDPConn
		ns.Do(t, func() { atVictim = open(t, f.Of(victim)) })
		sources := []string{f.Of(neighbour)}
		for _, m := range []tunnel.Node{here, there, small} {
			first := netip.MustParsePrefix(f.Pick(m.Range.String(), m.IPv6.Range.String())).Addr()
			other := first.AsSlice()
			other[len(other)-1] += byte(8 + dice.IntN(8))
			if sources = append(sources, first.String()); m != here {
				sources = append(sources, net.IP(other).String())
			}
		}
		for _, to := range []string{f.Of(victim), f.Pick("203.0.113.1", "2001:db8:9::1")} {
			marker := datagram{from: f.Pick("203.0.113.2", "2001:db8:9::2"), to: to}
			onlyMarkerArrives(t, stranger, atVictim, marker) // resolves the neighbours
			var probes []datagram
			for _, from := range sources {
				stranger.Run(t, "ip", "address", "replace", from, "dev", "lo", "nodad")
				probes = append(probes, datagram{from, to, dice.IntN(1000)}, datagram{from, to, 2000})
			}
			onlyMarkerArrives(t, stranger, atVictim, marker, probes...)
		}
		onlyMarkerArrives(t, n.Internet, atVictim, datagram{from: f.Pick(podThere, podThere6), to: f.Of(victim)})
	}
	t.Run("with mknetd", func(t *testing.T) { netlab.EachFamily(t, forge) })
	n.Kill(t)
	t.Run("without mknetd", func(t *testing.T) { netlab.EachFamily(t, forge) })

	s.Close()
	shell(t, nil, "nft delete table ip "+tunnel.GuardTable+"; nft delete table ip6 "+tunnel.GuardTable)
	n.Start(t)
	eventually(t, "the guard is back", func() bool { return strings.Count(netlab.Run(t, "nft", "list", "tables"), tunnel.GuardTable) == 2 })
	t.Run("after a flush without the API server", func(t *testing.T) { netlab.EachFamily(t, forge) })
}
