package names

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// resolveByFile asks the first server of the child's resolv.conf, and wants the address of site.test.
func resolveByFile(t *testing.T, child *node.Child, want string) error {
	text, err := os.ReadFile(child.ResolvConf)
	if err != nil {
		return err
	}
	_, rest, _ := strings.Cut(string(text), "nameserver ")
	first, _, _ := strings.Cut(rest, "\n")
	var conn net.Conn
	child.Do(t, func() { conn, err = net.Dial("udp", netlab.At(first, 53)) })
	if err != nil {
		return err
	}
	defer conn.Close()
	netlab.Must(t, conn.SetDeadline(time.Now().Add(time.Second)))
	replies, err := netlab.AskDNS(conn, queryA("site.test"))
	if err != nil {
		return err
	}
	for _, answer := range replies[0].Answers {
		if a, ok := answer.Body.(*dns.AResource); ok && net.IP(a.A[:]).String() == want {
			return nil
		}
	}
	return fmt.Errorf("%s answers %v, want %s", first, replies[0].Answers, want)
}

func inside(child *node.Child) *node.Workload {
	return &node.Workload{Namespace: child.Namespace, Endpoint: child.Endpoint}
}

// The host moves to a network with another DNS server, which gives the site another address.
func TestRunningChildResolvesThroughTheNewServer(t *testing.T) {
	const oldSite, newSite = "203.0.113.1", "203.0.113.2"
	n := node.New(t)
	addHostServer2(t)
	n.Internet.Run(t, "sh", "-ec", "ip link set lo up; ip route add local 203.0.113.0/28 dev lo")
	serveEcho(t, n.Internet, 80)
	zone := func(address string) netlab.DNSHandler {
		return netlab.DNSZone(0, func(string) []string { return []string{address} })
	}
	stopOldServer := netlab.ServeDNS(t, nil, netlab.HostAddr+":53", zone(oldSite))
	netlab.ServeDNS(t, nil, hostServer2+":53", zone(newSite))
	setHostDNS(t, "nameserver "+netlab.HostAddr+"\n")
	n.StartNames(t)

	policies := map[string]string{"open": "", "listed": "{egressDefault: reject, egress: [" + to("site.test", 80) + "]}"}
	children, connections := map[string]*node.Child{}, map[string]net.Conn{}
	for name, policy := range policies {
		child := n.Boot(t, n.Add(t, name, netlab.New(t), "eth0"), "boot-1")
		if policy != "" {
			n.Confine(t, name, policy)
		}
		netlab.Eventually(t, node.Patience, func() error { return resolveByFile(t, child, oldSite) })
		children[name] = child
		connections[name] = inside(child).Dial(t, "tcp", oldSite+":80")
	}

	setHostDNS(t, "nameserver "+hostServer2+"\n")
	for name, child := range children {
		netlab.Eventually(t, node.Patience, func() error {
			text := netlab.Run(t, "cat", child.ResolvConf)
			if !strings.Contains(text, hostServer2) || strings.Contains(text, netlab.HostAddr) {
				return fmt.Errorf("%s has this resolv.conf:\n%s", name, text)
			}
			return nil
		})
	}
	awaitClosed(t, inside(children["open"]), netlab.HostAddr+":53")
	stopOldServer()
	for name, child := range children {
		netlab.Eventually(t, node.Patience, func() error { return resolveByFile(t, child, newSite) })
		inside(child).Dial(t, "tcp", newSite+":80")
		netlab.Must(t, connections[name].SetDeadline(time.Now().Add(node.Patience)))
		if err := echoes(connections[name]); err != nil {
			t.Errorf("the connection of %s has not survived: %v", name, err)
		}
	}
	n.DoctorSilent(t)
}
