package hostnames

import (
	"fmt"
	"testing"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// Kerberos asks for a ticket under the name that getaddrinfo or a reverse lookup gives. apt looks for an SRV record.
func TestLookupsOfAProxysClients(t *testing.T) {
	const canonical = "gate.proxy.test"
	const alias = "alias-of.alias-of." + canonical
	l := newLab(t, "proxy: "+alias+":3128")
	sites.UseDNS(t)
	b := l.bootBehind(t, "veth", "box", "ok.test")
	for _, name := range []string{alias, canonical} { // a cache asks for the second one by itself
		netlab.Contains(t, b.Run(t, "getent", "ahosts", name), "STREAM "+canonical, sites.Address(netlab.IPv4, canonical))
	}
	conn := b.Dial(t, "udp", node.DNSServer)
	for _, q := range []struct {
		name string
		kind dns.Type
		want dns.RCode
	}{
		{"_http._tcp." + alias, dns.TypeSRV, dns.RCodeSuccess},
		{"1.113.0.203.in-addr.arpa", dns.TypePTR, dns.RCodeSuccess},
		{"9.113.0.203.in-addr.arpa", dns.TypePTR, dns.RCodeNameError},
		{"_secret._tcp." + alias, dns.TypeSRV, dns.RCodeNameError},
		{"_http._tcp.secret." + alias, dns.TypeSRV, dns.RCodeNameError},
	} {
		replies, err := netlab.AskDNS(conn, netlab.DNSQuery(q.name, q.kind))
		if err != nil || replies[0].RCode != q.want {
			t.Errorf("%s: %v, %v; want %v", q.name, replies, err, q.want)
		}
	}
}

func TestAptBehindAProxyCausesNoDenial(t *testing.T) {
	l := newLab(t, proxyKey)
	l.startProxy(t, "tinyproxy")
	t.Setenv("http_proxy", "http://user:secret@"+proxyName+":3128")
	t.Setenv("no_proxy", "")
	out, err := netlab.Try(l.Daemon, "run", "--config", l.Config, "--user", "nobody", "--fail-on-denial",
		"--allow", "ok.test:80", "--", "sh", "-c",
		`cd $(mktemp -d); /usr/lib/apt/apt-helper download-file http://me:secret@ok.test/ page; cat page; rm -r $PWD`)
	netlab.Contains(t, fmt.Sprint(out, err), "site ok.test", "<nil>")
}
