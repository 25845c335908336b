package attack

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// mark begins the payload of every packet in this test. A number follows.
const mark = "mknet attack "

// sink records where marked packets arrive.
type sink struct {
	mu   sync.Mutex
	seen map[string][]string // mark and number -> places
}

func (s *sink) note(place string, b []byte) {
	if i := bytes.Index(b, []byte(mark)); i >= 0 && len(b) >= i+len(mark)+4 {
		s.mu.Lock()
		defer s.mu.Unlock()
		id := string(b[i : i+len(mark)+4])
		s.seen[id] = append(s.seen[id], place)
	}
}

func (s *sink) places(id string) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Compact(slices.Sorted(slices.Values(s.seen[id])))
}

// watch records the packets that a link receives.
func (s *sink) watch(t *testing.T, ns *netlab.Namespace, link, place string) {
	t.Helper()
	var f *os.File
	var err error
	ns.Do(t, func() {
		var fd int
		if fd, err = packetSocket(link); err == nil {
			err = unix.SetNonblock(fd, true)
			f = os.NewFile(uintptr(fd), link)
		}
	})
	if err != nil {
		t.Fatal(err)
	}
	s.read(t, place, f)
}

// watchHost records the packets that the host's programs would get.
func (s *sink) watchHost(t *testing.T, f netlab.Family) {
	t.Helper()
	for _, proto := range []string{f.Pick("1", "58"), "tcp", "udp"} {
		c, err := net.ListenPacket(f.Pick("ip4:", "ip6:")+proto, f.Say("0.0.0.0"))
		if err != nil {
			t.Fatal(err)
		}
		s.read(t, "host", c)
	}
}

func (s *sink) read(t *testing.T, place string, c io.Closer) {
	b := make([]byte, 2048)
	netlab.Serve(t, c.(syscall.Conn), func(fd int) error {
		n, err := unix.Read(fd, b)
		if err == nil {
			s.note(place, b[:n])
		}
		return err
	})
	t.Cleanup(func() { c.Close() })
}

// forged is an attack with packets that must not arrive anywhere. It changes an honest datagram.
type forged struct {
	name    string
	packets func(p packet) []packet
}

// each returns a packet for each value.
func each[T any](p packet, set func(p *packet, v T), values ...T) (all []packet) {
	for _, v := range values {
		q := p
		set(&q, v)
		all = append(all, q)
	}
	return all
}

func destination(p *packet, a string) { p.dst = netip.MustParseAddr(a) }

const (
	metadataAddr  = "203.0.113.80" // a stand-in
	metadataNAT64 = "64:ff9b::cb00:7150"
)

// forged needs a third pod, to which a neighbour has sent a datagram.
func (l *lab) forged(f netlab.Family, third netip.Addr) []forged {
	pod, child := l.neighbours[0], l.neighbours[1]
	gateway, kinds := pod.IP(f.Family).Gateway.String(), icmpOf[f]
	list := func(ipv4, ipv6 string) []string { return strings.Fields(f.Pick(ipv4, ipv6)) }
	transit := list(child.TransitPeer.String()+" "+child.TransitHost.String(), "fe80::1 fe80::2 "+child.HostAddress6().String())
	metadata := list(metadataAddr, f.Say(metadataAddr)+" "+metadataNAT64)
	icmpErrors := func(p, about packet, kinds ...[2]byte) []packet {
		return each(p, func(p *packet, kind [2]byte) { *p = p.withICMP(kind, 1280, about.bytes()) }, kinds...)
	}
	return []forged{
		{"addresses: source of another", func(p packet) (all []packet) {
			others := slices.Concat(transit, []string{pod.in(f).String(), child.in(f).String(), gateway, f.Host},
				list("203.0.113.9 0.0.0.0 127.0.0.1", "2001:db8:99::9 :: ::1 ff02::1 ::ffff:"+l.attackers[0].Address.String()))
			for _, p := range each(p, destination, f.Internet, f.Host, pod.in(f).String(), child.in(f).String()) {
				all = append(all, each(p, func(p *packet, a string) { p.src = netip.MustParseAddr(a) }, others...)...)
			}
			return all
		}},
		{"addresses: to a child and its transit", func(p packet) []packet {
			return each(p, destination, append(transit, child.in(f).String())...)
		}},
		{"addresses: broadcast and multicast", func(p packet) []packet {
			return each(p, destination, list("255.255.255.255 198.51.100.255 224.0.0.1 239.1.2.3", "ff01::1 ff02::1 ff02::2 ff02::1:ff00:10 ff05::2 ff0e::1")...)
		}},
		{"addresses: the host and its loopback", func(p packet) []packet {
			return each(p, destination, append(list("127.0.0.1 127.1.2.3", "::1"), f.Host, gateway)...)
		}},
		{"routes: source routes", func(p packet) []packet {
			destination(&p, f.Host)
			if p.routing = f == netlab.IPv6; p.routing {
				return each(p, func(p *packet, kind byte) { p.options = append([]byte{kind, 1, 5: 0}, child.in(f).AsSlice()...) }, 0, 2, 3, 4)
			}
			return each(p, func(p *packet, kind byte) {
				p.options = slices.Concat([]byte{kind, 7, 4}, child.in(f).AsSlice(), []byte{0})
			}, 131, 137)
		}},
		{"rules: the metadata service", func(p packet) []packet {
			p.port = 80
			all := each(p, destination, metadata...)
			p.proto, p.flags = tcp, syn
			return append(all, each(p, destination, metadata...)...)
		}},
		{"rules: fragments, options and tunnels to metadata", func(p packet) []packet {
			inner := p
			destination(&p, metadata[0])
			return slices.Concat(
				each(p, func(p *packet, bits uint16) { p.fragment, p.payload = bits, append(make([]byte, 16), p.payload...) }, 1<<13, 3),
				each(p, func(p *packet, options []byte) { p.options = options }, make([]byte, 4)),
				each(p, func(p *packet, proto byte) { p.proto, p.transport, p.payload = proto, inner.bytes(), nil }, 4, 41, 47, 50))
		}},
		{"rules: TCP segments of no connection", func(p packet) []packet {
			p.proto = tcp
			return each(p, func(p *packet, flags byte) { p.flags = flags }, 0, rst, fin, syn|ack, syn|fin, syn|rst)
		}},
		{"rules: malformed UDP", func(p packet) []packet {
			return each(p, func(p *packet, h []byte) { p.transport = h },
				[]byte{1, 2, 0, 9, 0, 4, 0, 0}, []byte{1, 2, 0, 9, 1, 0, 0, 0}, []byte{1, 2, 0, 9, 0, 25, 1, 1}) // length too small, too large; wrong checksum
		}},
		{"rules: ICMP errors about connections of others", func(p packet) (all []packet) {
			for _, victim := range []netip.Addr{pod.in(f), child.in(f), f.Addr(netlab.HostAddr)} {
				// The neighbours have sent such a datagram, see forgedPackets.
				flow := packet{src: p.dst, dst: victim, proto: udp, payload: p.payload, transport: []byte{0, 9, ownPort >> 8, ownPort & 0xff, 0, 25, 0, 0}}
				all = append(all, icmpErrors(p, flow, kinds.errors()...)...)
			}
			return all
		}},
		{"rules: ICMP errors to a pod about its peers", func(p packet) []packet {
			p.dst = pod.in(f)
			return icmpErrors(p, packet{src: p.dst, dst: third, proto: udp, port: 9, payload: p.payload}, kinds.unreachable, kinds.tooBig)
		}},
	}
}

// oddFrames have the wrong link header for the datagram, or an IPv6 source that the endpoint lacks.
func (l *lab) oddFrames(f netlab.Family, from end, p packet) [][]byte {
	six := p
	six.src, six.dst = netip.IPv6Unspecified(), netlab.IPv6.Addr(netlab.InternetAddr)
	if from.kind == "child" {
		return [][]byte{from.frame(six)}
	}
	other := from
	other.Endpoint = l.neighbours[0].Endpoint
	tag := binary.BigEndian.AppendUint16([]byte{0, 5}, etherType(f))
	return [][]byte{
		from.frame(six), other.frame(p), from.ethernet(0x88cc, p.payload), from.ethernet(unix.ETH_P_8021Q, append(tag, p.bytes()...)),
		from.ethernet(unix.ETH_P_IP^unix.ETH_P_IPV6^etherType(f), p.bytes()),
	}
}

// No forged packet arrives at the internet, at the host or at a neighbour. The node for IPv4 has no IPv6.
func TestForgedPackets(t *testing.T) { netlab.EachFamily(t, forgedPackets) }

func forgedPackets(t *testing.T, f netlab.Family) {
	l := newLabIn(t, f, "metadataAddresses: ['"+metadataAddr+"'"+f.Pick("", ", '"+metadataNAT64+"'")+"]")
	// kube-proxy sets this. Then the host accepts packets to 127.0.0.1 from other machines.
	setSysctl(t, "net.ipv4.conf.all.route_localnet", "1")
	s := &sink{seen: map[string][]string{}}
	s.watch(t, l.Internet, "inet0", "internet")
	s.watchHost(t, f)
	for _, e := range l.neighbours {
		s.watch(t, e.Namespace, e.link, e.kind)
		e.inject(t, e.frame(e.toInternet(f, 9, []byte(mark+"flow")))) // a connection for the forged ICMP errors
	}
	pod, third := l.neighbours[0], l.AddPod(t, "third", netlab.New(t)).IP(f.Family).Address
	pod.inject(t, pod.frame(packet{src: pod.in(f), dst: third, proto: udp, port: 9}))
	attacks := 0
	attack := func(name string, frames func(from end, p packet) [][]byte) {
		for _, from := range l.attackers {
			t.Run(strings.ReplaceAll(name, " ", "_")+"/"+from.kind, func(t *testing.T) {
				attacks++
				id, last := fmt.Sprintf("%s%03d.", mark, attacks), fmt.Sprintf("%s%03d!", mark, attacks)
				from.inject(t, frames(from, from.toInternet(f, 9, []byte(id)))...)
				// Packets of one sender keep their order. So if an honest packet has
				// arrived, the forged ones would have, too.
				ping := packet{src: from.in(f), dst: f.Addr(netlab.HostAddr)}.withICMP(icmpOf[f].echo, 1, []byte(last))
				from.inject(t, from.frame(ping), from.frame(from.toInternet(f, 9, []byte(last))))
				netlab.Eventually(t, node.Patience, func() error {
					if got := s.places(last); !slices.Contains(got, "internet") || !slices.Contains(got, "host") {
						return fmt.Errorf("an honest packet arrived at %v", got)
					}
					return nil
				})
				netlab.Flush(t)
				if got := s.places(id); len(got) > 0 {
					t.Errorf("arrives at %v", got)
				}
			})
		}
	}
	attack("link: other family, VLAN, LLDP, another's MAC", func(from end, p packet) [][]byte { return l.oddFrames(f, from, p) })
	for _, a := range l.forged(f, third) {
		attack(a.name, func(from end, p packet) (all [][]byte) {
			for _, p := range a.packets(p) {
				all = append(all, from.frame(p))
			}
			return all
		})
	}
	l.DoctorSilent(t) // dropped packets are no fault of the node
}
