package shares

import (
	"fmt"
	"maps"
	"net/netip"
	"testing"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/conntrack"
)

var (
	heavy, light, stranger = address("10.0.0.2"), address("10.0.0.3"), address("192.0.2.1")
	heavy6                 = address("fd00::2")
	both                   = owners{heavy: heavy, heavy6: heavy, light: light}
)

func address(text string) conntrack.Address { return netip.MustParseAddr(text).As16() }

func TestDecide(t *testing.T) {
	l := readLifetimes()
	udp := conntrack.Tuple{Protocol: unix.IPPROTO_UDP}
	tcp := conntrack.Tuple{Protocol: unix.IPPROTO_TCP}
	unanswered := conntrack.Entry{Original: udp, SecondsLeft: l.udp}
	answered := conntrack.Entry{Original: udp, Replied: true, SecondsLeft: l.udp}
	stream := conntrack.Entry{Original: udp, Replied: true, Assured: true, SecondsLeft: l.udpStream}
	inState := func(state uint8) conntrack.Entry {
		return conntrack.Entry{Original: tcp, Replied: true, Assured: true, TCPState: state, SecondsLeft: l.tcp[state]}
	}
	connection, closed := inState(nl.TCP_CONNTRACK_ESTABLISHED), inState(nl.TCP_CONNTRACK_TIME_WAIT)
	sending := connection
	sending.SecondsLeft = l.unacknowledged
	type group struct {
		from    conntrack.Address
		n       int
		like    conntrack.Entry
		idle    int32
		evicted int
	}
	for _, c := range []struct {
		name              string
		groups            []group
		refused, flooding bool // heavy
		nat               bool // all flows take ports towards one server
	}{
		{name: "no pressure", groups: []group{{heavy, 550, unanswered, 1, 0}, {light, 40, answered, 20, 0}}},
		{name: "connections use what is free", groups: []group{{heavy, 900, connection, 9000, 0}}},
		{name: "old exchanges go first", groups: []group{{heavy, 250, answered, 3, 0}, {heavy, 400, answered, 9, 400}, {heavy, 50, stream, 60, 0}, {light, 50, answered, 20, 0}}},
		{name: "closed connections do not count", groups: []group{{heavy, 590, closed, 5, 590}, {heavy, 400, connection, 9000, 0}}},
		{name: "a slow reply is awaited", groups: []group{{heavy, 100, unanswered, 5, 0}, {heavy, 700, stream, 3, 450}}},
		{name: "flood", groups: []group{{heavy, 990, unanswered, 1, 740}, {light, 10, unanswered, 1, 0}}, flooding: true},
		{name: "too many connections", groups: []group{{heavy, 830, connection, 9, 0}, {light, 100, connection, 9000, 0}}, refused: true},
		{name: "both families add up", groups: []group{{heavy, 415, connection, 9, 0}, {heavy6, 415, connection, 9, 0}, {light, 100, connection, 9000, 0}}, refused: true},
		{name: "idle connections give way", groups: []group{{heavy, 400, sending, 1, 0}, {heavy, 400, connection, 900, 50}, {light, 200, connection, 9000, 0}}, refused: true},
		{name: "flood from outside", groups: []group{{stranger, 800, unanswered, 1, 0}, {heavy, 200, unanswered, 1, 0}}},
		{name: "the host fills the table", groups: []group{{stranger, 800, connection, 900, 0}, {heavy, 200, connection, 900, 0}}},
		{name: "the table has room for old exchanges", groups: []group{{heavy, 590, answered, 9, 0}}},
		{name: "the ports have room", nat: true, groups: []group{{heavy, 400, answered, 9, 0}}},
		{name: "crowded ports lose the oldest exchanges", nat: true, groups: []group{
			{heavy, 180, answered, 3, 0}, {heavy, 210, answered, 9, 210}, {light, 20, answered, 20, 0},
		}},
		{name: "crowded ports lose closed connections", nat: true, groups: []group{
			{heavy, 250, connection, 9000, 0}, {heavy, 250, closed, 5, 250},
		}},
		{name: "queries from reused ports look like streams", nat: true, groups: []group{
			{heavy, 400, stream, 5, 300}, {heavy, 100, stream, 1, 0},
		}},
		{name: "crowded ports keep busy streams and new flows", nat: true, groups: []group{
			{heavy, 400, stream, 1, 0}, {heavy, 190, unanswered, 5, 0},
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			var entries []conntrack.Entry
			for i, g := range c.groups {
				e := g.like
				e.Original.From, e.Reply.To, e.Original.FromPort = g.from, g.from, uint16(i)
				e.SecondsLeft -= g.idle
				if c.nat {
					e.Reply = conntrack.Tuple{Protocol: e.Original.Protocol, From: stranger, FromPort: 53, To: address("192.0.2.2")}
				}
				for range g.n {
					entries = append(entries, e)
				}
			}
			p := decide(entries, both, l, 1000, 1000)
			evicted := map[uint16]int{}
			for _, e := range append(p.retire, p.cut...) {
				evicted[e.Original.FromPort]++
			}
			for i, g := range c.groups {
				if got := evicted[uint16(i)]; got != g.evicted {
					t.Errorf("group %d: %d evicted, want %d", i, got, g.evicted)
				}
			}
			named := map[bool][]Claim{true: {{heavy.Addr(), table}}}
			if got, want := fmt.Sprint(p.refused, p.flooding), fmt.Sprint(named[c.refused], named[c.flooding]); got != want {
				t.Errorf("refused and flooding: %s, want %s", got, want)
			}
		})
	}
}

func TestRestrictionsEnd(t *testing.T) {
	begin, a := time.Now(), heavy.Addr()
	ports, all := Claim{a, Resource{unix.IPPROTO_UDP, stranger, 53}}, Claim{a, table}
	first := restrict(nil, plan{flooding: []Claim{ports}, refused: []Claim{ports}}, both, begin)
	for after, want := range map[time.Duration]map[Claim]uint64{
		time.Second:   {ports: floodPerSecond, all: probationPerSecond},
		floodTime:     {all: probationPerSecond},
		probationTime: {},
	} {
		if got := rates(restrict(first, plan{}, both, begin.Add(after))); !maps.Equal(got, want) {
			t.Errorf("after %s: %v, want %v", after, got, want)
		}
	}
	if left := restrict(first, plan{}, nil, begin); len(left) > 0 {
		t.Errorf("the next endpoint with the address would inherit %v", left)
	}
}
