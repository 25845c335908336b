package names

import (
	"net"
	"testing"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestDeniedLookupHasItsNameUnderAListOfAddresses(t *testing.T) {
	inEachFamily(t, func(t *testing.T, l *lab) {
		l.set("ok.test", "203.0.113.7")
		private := netlab.At(l.twin("203.0.113.9"), 5353)
		l.Internet.Run(t, "ip", "address", "add", l.twin("203.0.113.53"), "dev", "lo", "nodad")
		netlab.ServeDNS(t, l.Internet, netlab.At(l.twin("203.0.113.53"), 53), l.answer)
		everyPort := net.JoinHostPort(l.twin("203.0.113.53"), "*") + "/udp"
		for _, entry := range []string{private, everyPort} {
			b := l.box(t)
			b.setList(entry)
			b.gets(dns.RCodeNameError, "ok.test")
			netlab.Contains(t, words(b.flows()), "deny dns "+l.family.Pick("A", "AAAA")+" ok.test ")
			if got := l.queries("ok.test"); len(got) > 0 {
				t.Fatalf("%s: the server got %v", entry, got)
			}
			if entry == everyPort { // its port 53 stays open
				node.WantRCode(t, b.dial("udp", "203.0.113.53:53"), "ok.test", dns.RCodeSuccess)
			}
		}
	})
}
