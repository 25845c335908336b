package dockerdns

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/miekg/dns"
)

func TestSiblingsOfPodman(t *testing.T) {
	var replicas, data Zone
	for i := range byte(200) {
		replicas.Add(netip.AddrFrom4([4]byte{192, 0, 2, i}), []string{"web"})
	}
	for _, address := range []string{"198.51.100.2", "2001:db8::2"} {
		data.Add(netip.MustParseAddr(address), []string{"db", "DB", "alias", "", strings.Repeat("long", 16)})
	}
	var w worker
	w.zones.Store(&[]*Zone{&replicas, &data})
	type result struct {
		final, truncated bool
		code, records    int
	}
	for _, c := range []struct {
		network, name string
		kind          uint16
		want          result
	}{
		{"udp", "DB.", dns.TypeA, result{final: true, records: 1}},
		{"udp", "db.dns.podman.", dns.TypeAAAA, result{final: true, records: 1}},
		{"udp", "db.", dns.TypeMX, result{final: true}},
		{"udp", "example.org.dns.podman.", dns.TypeA, result{final: true, code: dns.RcodeNameError}},
		{"udp", "db.example.org.", dns.TypeA, result{code: dns.RcodeServerFailure}},
		{"udp", "2.100.51.198.IN-ADDR.arpa.", dns.TypePTR, result{final: true, records: 2}},
		{"udp", "2." + strings.Repeat("0.", 23) + "8.b.d.0.1.0.0.2.ip6.arpa.", dns.TypePTR, result{final: true, records: 2}},
		{"udp", "2.100.51.198.in-addr.arpa.", dns.TypeA, result{final: true}},
		{"udp", "3.100.51.198.in-addr.arpa.", dns.TypePTR, result{code: dns.RcodeServerFailure}},
		{"udp", "web.", dns.TypeA, result{final: true, truncated: true, records: 30}},
		{"tcp", "web.", dns.TypeA, result{final: true, records: 200}},
	} {
		var reply dns.Msg
		packed, final := w.askSiblings(c.network, new(dns.Msg).SetQuestion(c.name, c.kind), nil)
		if err := reply.Unpack(packed); final && err != nil {
			t.Fatal(err)
		}
		if got := (result{final, reply.Truncated, reply.Rcode, len(reply.Answer)}); got != c.want {
			t.Errorf("%s %s over %s: %+v, want %+v", c.name, dns.TypeToString[c.kind], c.network, got, c.want)
		}
	}
}
