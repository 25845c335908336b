package firewall

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/netlab"
)

func TestSpansLeaveOutTakenPorts(t *testing.T) {
	for _, c := range []struct{ taken, want []span }{
		{nil, []span{{10, 20}}},
		{[]span{{1, 1}, {30, 30}}, []span{{10, 20}}},
		{[]span{{20, 20}, {10, 10}, {12, 12}, {12, 12}}, []span{{13, 19}, {11, 11}}},
		{[]span{{5, 15}, {12, 12}}, []span{{16, 20}}},
		{[]span{{1, 30}}, nil},
	} {
		if got := (span{10, 20}).without(c.taken); !slices.Equal(got, c.want) {
			t.Errorf("10-20 without %v: got %v, want %v", c.taken, got, c.want)
		}
	}
}

// A host with thousands of sockets and published ports has few rules, and NAT works.
func TestManyPortsOfTheHost(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		p := l.pod(2)
		serve(t, nil, "0.0.0.0:51820")
		serve(t, nil, "127.0.0.1:51821")
		taken, err := Listening()
		if err != nil || len(taken) != 2 || !slices.Contains(taken, Port{"udp", 51820}) || !slices.Contains(taken, Port{"tcp", 51820}) {
			t.Fatalf("the host listens on %v, %v", taken, err)
		}
		ports := Ports{Taken: taken}
		for i := range uint16(3000) {
			ports.Taken = append(ports.Taken, Port{"udp", 40000 + 3*i}, Port{"udp", 20000 + i})
			ports.Own = append(ports.Own, Mapping{Port: Port{"udp", 20000 + i}, To: netip.AddrPortFrom(p.ep.Address, 20000+i)})
		}
		if err := l.fw.SetPorts(ctx(t), ports); err != nil {
			t.Fatal(err)
		}
		if rules := l.ipt("-t", "nat", "-S"); strings.Count(rules, "\n") > 40 || !strings.Contains(rules, "--to-ports 51821-65535") {
			t.Errorf("the rules:\n%s", rules)
		}
		if tcp, udp := l.fw.NATPorts(unix.IPPROTO_TCP), l.fw.NATPorts(unix.IPPROTO_UDP); tcp != 55535 || udp > 50000 {
			t.Errorf("NAT has %d TCP ports and %d UDP ports, but the host has one TCP port and 6,001 UDP ports", tcp, udp)
		}
		if got := l.faults(); got != nil {
			t.Errorf("faults: %q", got)
		}
		serve(t, l.internet, "0.0.0.0:80")
		mustReach(t, p.Namespace, "udp4", netlab.InternetAddr+":80", netlab.HostAddr)
	})
}
