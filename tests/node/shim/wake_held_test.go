package shim

import (
	"net"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestHeldPacketsEndWithTheirAdmission(t *testing.T) {
	n := node.New(t)
	events := followWakeups(t, n)
	policy := func(args string) { n.Command(strings.Fields("policy " + args)...) }
	const closed = "{ingress: [{protocol: udp, ports: [{port: 8}]}]}"
	for name, change := range map[string]func(*node.Child){
		"unchanged": func(*node.Child) {},
		"rules":     func(*node.Child) { n.Confine(t, "rules", closed) },
		"port":      func(*node.Child) { policy("revoke port -p 0.0.0.0:8007:7/udp") },
		"sandbox":   func(c *node.Child) { c.Sandbox.ID = "next-tenant" },
		"boot":      func(c *node.Child) { c.Sandbox.Generation = "2" },
	} {
		child := n.Boot(t, n.AddWorkload(t, "multikernel", name, nil).Endpoint, "1")
		server := netlab.ListenUDPIn(t, child.Namespace, netlab.IPv4.Family, 7)
		client, err := net.Dial("udp", netlab.At(child.Endpoint.Address.String(), 7))
		netlab.Must(t, err)
		if name == "port" {
			client.Close()
			policy("allow port -p 0.0.0.0:8007:7/udp")
			n.Internet.Do(t, func() { client, err = net.Dial("udp", netlab.At(netlab.IPv4.Host, 8007)) })
			netlab.Must(t, err)
		}
		netlab.Must(t, child.Shim.Stop())
		awaitWakeup(t, events, child.Endpoint, func() { _, _ = client.Write([]byte("held")) })
		client.Close()

		change(child)
		child.SetIdentity(t, child.Endpoint.Generation)
		child.StartShim(t)
		child.WaitLink(t) // its ping is behind the held packets
		wants, patience := name == "unchanged", 100*time.Millisecond
		if wants {
			patience = node.Patience
		}
		netlab.Must(t, server.SetDeadline(time.Now().Add(patience)))
		if _, err := server.Read(make([]byte, 10)); (err == nil) != wants {
			t.Errorf("%s: the child has got the datagram: %t, want %t", name, err == nil, wants)
		}
	}
}
