package dockerdns

import (
	"net/netip"
	"testing"

	"github.com/miekg/dns"
)

func TestSiblingsOfPodman(t *testing.T) {
	replicas := Zone{}
	for i := range byte(200) {
		replicas["web"] = append(replicas["web"], netip.AddrFrom4([4]byte{192, 0, 2, i}))
	}
	var w worker
	w.zones.Store(&[]Zone{replicas, {"db": {netip.MustParseAddr("198.51.100.2"), netip.MustParseAddr("2001:db8::2")}}})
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
