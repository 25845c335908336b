//go:build compat

package compat

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// A release before the protocol tls checks no hello, so it must not keep a connection that awaits one.
func TestGoingBackOpensNoTLSRule(t *testing.T) {
	const release, address = 2, "203.0.113.1"
	c := &sites.CDN{Node: node.New(t, node.PodPool, "names: {servers: ["+netlab.InternetAddr+"]}")}
	c.Internet.Run(t, "sh", "-ec", "ip link set lo up; ip route add local "+address+" dev lo")
	netlab.ServeDNS(t, c.Internet, node.DNSServer, netlab.DNSZone(600, func(string) []string { return []string{address} }))
	c.StartNames(t)
	w, listener := c.BootWorkload(t, "veth", "box", nil), sites.Listen(t, c.Internet, 443)
	c.Allow(t, w, "deny", sites.Rule("tls", "ok.test"))
	sites.Resolve(t, w, "ok.test")
	client, server := sites.Connect(t, w, address, listener)

	today := c.Daemon
	c.Stop(t)
	c.Daemon = programs(t, releases[release]).Daemon
	c.Start(t)
	_, err := client.Write(sites.Hello("other.test"))
	netlab.Must(t, err)
	if got, _ := netlab.Arrived(t, server); len(got) > 0 {
		t.Error("the release has passed an unchecked hello")
	}

	c.Stop(t)
	c.Daemon = today
	c.Start(t)
	sites.Resolve(t, w, "ok.test")
	client, server = sites.Connect(t, w, address, listener)
	sites.Carry(t, client, server, sites.Hello("ok.test"))
}
