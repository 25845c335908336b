package firewall

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

func TestDrawnSpansLeaveOutPublishedPorts(t *testing.T) {
	var scattered []span
	for port := 10000; port < lastPort; port += 100 {
		scattered = append(scattered, span{port, port})
	}
	for _, c := range []struct{ published, want []span }{
		{nil, []span{{10000, 65535}}},
		{[]span{{80, 80}, {9000, 10999}}, []span{{11000, 65535}}},
		{[]span{{20000, 20000}, {20100, 20200}, {65535, 65535}}, []span{{10000, 19999}, {20201, 65534}}},
		{scattered, []span{{10000, 65535}}},
	} {
		if got := drawnSpans(c.published); !slices.Equal(got, c.want) {
			t.Errorf("without %v: got %v, want %v", c.published, got, c.want)
		}
	}
}

func TestEvenSpans(t *testing.T) {
	got := evenSpans([]span{{10000, 65535}, {32768, 65535}, {7, 9}})
	want := []span{{10000, 42767}, {42768, 59151}, {59152, 63247}, {63248, 65535}, {32768, 65535}, {7, 9}}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A host with a large range of published ports has few rules, and NAT works.
func TestManyPublishedPorts(t *testing.T) {
	bothFlavours(t, func(t *testing.T, flavour string) {
		l := newLab(t, flavour)
		p := l.pod(2)
		var ports Ports
		for i := range uint16(3000) {
			ports.Taken = append(ports.Taken, Port{"udp", 20000 + i})
			ports.Own = append(ports.Own, Mapping{Port: Port{"udp", 20000 + i}, To: netip.AddrPortFrom(family.Addr(p.ep.Address.String()), 20000+i)})
		}
		if err := l.fw.SetPorts(ctx(t), ports); err != nil {
			t.Fatal(err)
		}
		if rules := l.ipt("-t", "nat", "-S"); strings.Count(rules, "\n") > 40 || !strings.Contains(rules, "--sport 20000:22999 -j "+randomChain) {
			t.Errorf("the rules:\n%s", rules)
		}
		if got := l.faults(); got != nil {
			t.Errorf("faults: %q", got)
		}
		serve(t, l.internet, "0.0.0.0:80")
		mustReach(t, p.Namespace, "udp4", netlab.InternetAddr+":80", netlab.HostAddr)
	})
}
