package names

import (
	"testing"

	"mknet/tests/lab/netlab"
)

func TestPrivateFitsTheSite(t *testing.T) {
	l := newLabIn(t, netlab.IPv6, "privateRanges: ['2001:db8:60::/44', 192.0.2.0/24]", "nat64Prefixes: ['2001:db8:64::/64', '64:ff9b:1::/96']")
	l.Internet.Run(t, "sh", "-ec", "ip route add local 2001:db8:60::/44 dev lo; ip route add local 64:ff9b:1::/96 dev lo")
	public := []string{"2001:db8:113::1", "64:ff9b:1::203.0.113.1", "2001:db8:64:0:cb:71:100:0"}
	private := []string{
		netlab.InternetAddr6, // the router, in the host's own network
		"2001:db8:61::1", "64:ff9b:1::10.200.0.1", "64:ff9b:1::192.0.2.1",
		"2001:db8:64:0:a:c800:100:0", "2001:db8:64:0:ff0a:c800:100:7", // both are 10.200.0.1
	}
	l.set("public.test", public...)
	l.set("private.test", private...)
	b := l.box(t, to("*.test", 80), "{to: [{domain: private.test, private: true}], protocol: tcp, ports: [{port: 81}]}")
	b.resolves("public.test", "private.test")
	b.reaches(80, public...)
	b.isRefused(80, private...)
	b.reaches(81, private...)
}
