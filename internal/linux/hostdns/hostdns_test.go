package hostdns

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"mknet/spec/endpoint"
)

func TestForChild(t *testing.T) {
	const stub, server = "nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch lan\n", "nameserver 192.0.2.1\n"
	servers := func(s ...string) endpoint.DNS { return endpoint.DNS{Nameservers: s} }
	for _, c := range []struct {
		name                   string
		requested, configured  endpoint.DNS
		etc, resolved, manager string
		dnsmasq, want          string
	}{
		{name: "plain file", etc: server + "search a b\noptions ndots:2", want: "[192.0.2.1] [a b] [ndots:2]"},
		{name: "systemd-resolved", etc: "nameserver 127.0.0.53\nsearch .\n", resolved: server + "search .\n", want: "[192.0.2.1] [] []"},
		{name: "the cache's file has the search list", etc: "nameserver 127.0.0.53", resolved: server + "search lan", want: "[192.0.2.1] [lan] []"},
		{name: "dnsmasq's file has only servers", etc: stub, dnsmasq: server, want: "[192.0.2.1] [lan] []"},
		{name: "NetworkManager with dnsmasq", etc: "nameserver 127.0.1.1", manager: server, want: "[192.0.2.1] [] []"},
		{name: "the host bypasses systemd-resolved", etc: server, resolved: "nameserver 192.0.2.9", want: "[192.0.2.1] [] []"},
		{name: "only a stub", etc: stub, want: "[] [] []"},
		{name: "empty files", want: "[] [] []"},
		{name: "link-local server", etc: "nameserver 169.254.20.10", want: "[169.254.20.10] [] []"},
		{name: "unusable servers", etc: "nameserver fe80::1%eth0\nnameserver 0.0.0.0\nnameserver dns\nnameserver\n" + server + server, want: "[192.0.2.1] [] []"},
		{name: "no IPv6", etc: "nameserver 2001:db8::53\n" + server, want: "[192.0.2.1] [] []"},
		{name: "dual stack", etc: "nameserver 2001:db8::53\nnameserver fe80::1\nnameserver ::1\n" + server, want: "[192.0.2.1 2001:db8::53] [] []"},
		{name: "BOM, CRLF and comments", etc: "\ufeffnameserver\t192.0.2.1 # office\r\n;nameserver 192.0.2.9\r\nsearch a\r\ndomain b\r\n", want: "[192.0.2.1] [b] []"},
		{name: "request first", requested: servers("192.0.2.3"), configured: servers("192.0.2.2"), etc: server + "search a", want: "[192.0.2.3] [] []"},
		{name: "then the configuration", requested: servers("::1"), configured: servers("192.0.2.2"), etc: server, want: "[192.0.2.2] [] []"},
		{name: "configured stub", configured: servers("127.0.0.53"), etc: stub, resolved: server, want: "[192.0.2.1] [lan] []"},
		{name: "request without servers", requested: endpoint.DNS{Search: []string{"mine"}}, etc: server + "search a", want: "[192.0.2.1] [mine] []"},
	} {
		d := ForChild(c.requested, c.configured, strings.HasPrefix(c.name, "dual"), fstest.MapFS{
			"etc/resolv.conf":                        {Data: []byte(c.etc)},
			"run/systemd/resolve/resolv.conf":        {Data: []byte(c.resolved)},
			"run/NetworkManager/no-stub-resolv.conf": {Data: []byte(c.manager)},
			"run/dnsmasq/resolv.conf":                {Data: []byte(c.dnsmasq)},
		})
		if got := fmt.Sprint(d.Nameservers, d.Search, d.Options); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}

func FuzzParse(f *testing.F) {
	f.Add("nameserver 192.0.2.1\nsearch bücher.example" + strings.Repeat(" a", 40) + "\noptions \x00")
	f.Fuzz(func(t *testing.T, text string) {
		if err := parse(text, true).Validate(); err != nil {
			t.Errorf("%q would make every ADD fail: %v", text, err)
		}
	})
}
