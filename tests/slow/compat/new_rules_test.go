//go:build compat

package compat

import (
	"net"
	"strings"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// newRule is syntax that the release does not know. Its policy closes port 443 of bad.test to a
// hello with that name, and all ingress.
type newRule struct{ name, group, acl string }

var newRules = []newRule{
	{name: "tls", group: "{egressDefault: deny, egress: [{to: [{domain: ok.test}], protocol: tls, ports: [{port: 443}]}]}"},
	{name: "address", group: "{egressDefault: deny, egress: [{to: [{domain: ok.test, address: 203.0.113.9}, {domain: bad.test, address: 203.0.113.9}]}]}"},
	{name: "acl", group: "{egressDefault: deny, egress: [{to: [{domain: '*.test'}]}]}", acl: "{priority: 1, action: deny, domain: bad.test}"},
	{name: "audit", group: "{egressDefault: audit}", acl: "{priority: 1, action: deny, protocol: tcp, ports: [{port: 443}]}"},
}

// The release opens no endpoint whose policy it cannot read. It does not start with such a
// document, but its resolver does.
func TestGoingBackOpensNoNewRule(t *testing.T) {
	n := node.New(t, node.PodPool, "names: {servers: ["+netlab.InternetAddr+"]}")
	today, old := n.Daemon, programs(t, sandboxRelease).Daemon
	n.Internet.Run(t, "sh", "-ec", "ip link set lo up; ip route add local 203.0.113.0/24 dev lo")
	netlab.ServeDNS(t, n.Internet, node.DNSServer, netlab.DNSZone(600, func(name string) []string {
		if name == "ok.test" {
			return []string{"203.0.113.1"}
		}
		return []string{"203.0.113.2"}
	}))
	resolver, listener := n.StartNames(t), sites.Listen(t, n.Internet, 443)
	replaceResolver := func() {
		before := resolver
		resolver = n.StartNames(t)
		netlab.Must(t, before.Stop())
	}
	goBack := func(t *testing.T, starts bool, all ...*node.Workload) {
		flows := netlab.NewFlows(t)
		for _, w := range all {
			sites.Resolve(t, w, "ok.test")
			flows.Forbid("to "+w.Endpoint.ContainerID, nil, w.Namespace, w.Addr()+":80")
		}
		n.Stop(t)
		n.Daemon = old
		if err := n.TryStart(t); (err == nil) != starts {
			t.Errorf("the start of the release: %v", err)
		}
		replaceResolver()
		for _, w := range all {
			if name := w.Endpoint.ContainerID; name != "audit" || !starts { // without its ACL, audit opens all egress
				tryBadSite(t, w, name != "acl")
			}
		}
		wantNoHello(t, n.Internet, listener)
		flows.Stop()
		if starts {
			n.Stop(t)
		}
		n.Daemon = today
		n.Start(t)
		replaceResolver()
		for _, w := range all {
			sites.Resolve(t, w, "ok.test")
		}
	}
	n.Run(t, "own policies", func(t *testing.T) {
		var all []*node.Workload
		for _, r := range newRules {
			if r.name != "acl" {
				all = append(all, n.BootWorkload(t, "veth", r.name, nil))
				n.Confine(t, r.name, r.group)
			}
		}
		goBack(t, true, all...)
	})
	for _, r := range newRules {
		n.Run(t, r.name, func(t *testing.T) {
			w := n.BootWorkload(t, "veth", r.name, nil)
			defer apply(t, n, r.documents())()
			goBack(t, false, w)
		})
	}
}

// documents returns the policy for the endpoint with the rule's name.
func (r newRule) documents() string {
	text := node.Document("SecurityGroup", r.name, r.group) +
		node.Document("Attachment", r.name, "{securityGroupRefs: [{name: "+r.name+"}], endpoints: [{name: "+r.name+"}]}")
	if r.acl != "" {
		text += node.Document("NetworkACL", r.name, "{egress: ["+r.acl+", {priority: 2, action: allow}], ingress: [{priority: 1, action: allow}]}")
		text += node.Document("Attachment", "pool", "{networkACLRef: {name: "+r.name+"}, pools: [pods]}")
	}
	return text
}

func apply(t *testing.T, n *node.Node, documents string) (remove func()) {
	file := netlab.WriteFile(t, documents)
	netlab.Run(t, n.Daemon, "policy", "apply", "-f", file, "--config", n.Config)
	return func() { netlab.Run(t, n.Daemon, "policy", "delete", "-f", file, "--config", n.Config) }
}

// tryBadSite looks both names up, and sends a hello for bad.test to its address. If shared is
// true, it also sends one to the address of ok.test.
func tryBadSite(t *testing.T, w *node.Workload, shared bool) {
	tryLookup(t, w, "ok.test")
	tryLookup(t, w, "bad.test")
	addresses := []string{"203.0.113.2:443"}
	if shared {
		addresses = append(addresses, "203.0.113.1:443")
	}
	for _, address := range addresses {
		if !netlab.Closed(w.Namespace, address) {
			_, _ = w.Dial(t, "tcp", address).Write(sites.Hello("bad.test")) // the guard may have sent a reset
		}
	}
}

// tryLookup waits for the answer, unless the host has dropped the query. Flush does not wait for
// the resolver, but only a query that has passed leaves an entry in conntrack.
func tryLookup(t *testing.T, w *node.Workload, name string) {
	query, err := netlab.DNSQuery(name, dns.TypeA).Pack()
	netlab.Must(t, err)
	c := w.Dial(t, "udp", node.DNSServer)
	_, err = c.Write(query)
	netlab.Must(t, err)
	netlab.Flush(t)
	_, port, _ := net.SplitHostPort(c.LocalAddr().String())
	if strings.Contains(netlab.Run(t, "conntrack", "-L", "-p", "udp", "-s", w.Addr(), "--sport", port), "UNREPLIED") {
		netlab.Must(t, c.SetDeadline(time.Now().Add(node.Patience)))
		_, err = c.Read(make([]byte, 512))
		netlab.Must(t, err)
	}
}

// wantNoHello reads the connections that wait at the site. One of its own marks the end of the queue.
func wantNoHello(t *testing.T, site *netlab.Namespace, listener net.Listener) {
	netlab.Flush(t)
	var marker net.Conn
	netlab.Must(t, site.Enter(func() (err error) { marker, err = net.Dial("tcp", "127.0.0.1:443"); return err }))
	defer marker.Close()
	for last := false; !last; {
		c, err := listener.Accept()
		netlab.Must(t, err)
		if hello, _ := netlab.Waiting(c); len(hello) > 0 {
			t.Errorf("a hello has reached %s", c.LocalAddr())
		}
		last = c.RemoteAddr().String() == marker.LocalAddr().String()
		c.Close()
	}
}
