package guests

import (
	"net"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/spec/endpoint"
	"mknet/tests/netlab"
	"mknet/tests/node"
)

func TestNamesInEveryMode(t *testing.T) {
	n := node.New(t, pools)
	n.StartNames(t)
	netlab.ServeDNS(t, n.Internet, netlab.InternetAddr+":53", netlab.DNSZone(0, func(string) []string { return []string{netlab.InternetAddr} }))
	site := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
	policy := write(t, "{egressDefault: reject, egress: [{to: [{domain: allowed.test}], protocol: tcp, ports: [{port: 80}]}]}")
	const replies = " INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT"
	netlab.Run(t, "sh", "-ec", "iptables -P INPUT DROP; iptables -I"+replies) // as with ufw
	defer netlab.Run(t, "sh", "-ec", "iptables -P INPUT ACCEPT; iptables -D"+replies)
	for _, kind := range append(endpoint.Modes(), "clone") {
		w := boot(t, n, string(kind), string(kind), nil)
		netlab.Run(t, n.Daemon, "policy", "set", string(kind), "-f", policy, "--config", n.Config)
		ask := func(name string, want dns.RCode) {
			for _, network := range []string{"udp", "tcp"} {
				var conn net.Conn
				var err error
				w.Do(t, func() { conn, err = net.DialTimeout(network, netlab.InternetAddr+":53", node.Patience) })
				must(t, err)
				defer conn.Close()
				must(t, conn.SetDeadline(time.Now().Add(node.Patience)))
				if got, err := netlab.AskDNS(conn, netlab.DNSQuery(name, dns.TypeA)); err != nil || got[0].RCode != want {
					t.Fatalf("%s asks for %s over %s: %v, %v; want %v", kind, name, network, got, err, want)
				}
			}
		}
		ask("other.test", dns.RCodeNameError)
		netlab.MustNotConnect(t, w.Namespace, site)
		ask("allowed.test", dns.RCodeSuccess)
		netlab.MustConnect(t, w.Namespace, site)
		w.stop()
		must(t, w.cni(t, n, "DEL"))
	}
}
