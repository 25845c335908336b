package shim

import (
	"encoding/binary"
	"net"
	"strings"
	"sync"
	"sync/atomic"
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

func TestHeldPacketsEndWithTheSendersRules(t *testing.T) {
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		n := node.NewIn(t, f)
		events := followWakeups(t, n)
		access := node.Keys{"podAccess": "allow"}
		child := n.Boot(t, n.AddWorkload(t, "multikernel", "server", access).Endpoint, "1")
		server := netlab.ListenUDPIn(t, child.Namespace, f.Family, 7)
		senders := map[string]net.Conn{}
		for _, name := range []string{"first", "allowed", "later"} {
			sender := netlab.New(t)
			n.AddPod(t, name, sender, access)
			var err error
			sender.Do(t, func() { senders[name], err = net.Dial("udp", netlab.At(f.Of(child.Endpoint), 7)) })
			netlab.Must(t, err)
			defer senders[name].Close()
		}
		send := func(name string) { _, _ = senders[name].Write([]byte(name)) } // an ICMP error may have come back
		netlab.Must(t, child.Shim.Stop())
		awaitWakeup(t, events, child.Endpoint, func() { send("first") })
		send("later")
		send("allowed")
		n.Confine(t, "first", "{egressDefault: deny}")
		n.Confine(t, "later", "{egressDefault: deny}")

		child.StartShim(t)
		child.WaitLink(t) // its ping is behind the held packets
		var got []string
		for patience := node.Patience; ; patience = 100 * time.Millisecond {
			netlab.Must(t, server.SetDeadline(time.Now().Add(patience)))
			text := make([]byte, 10)
			size, err := server.Read(text)
			if err != nil {
				break
			}
			got = append(got, string(text[:size]))
		}
		if strings.Join(got, " ") != "allowed" {
			t.Errorf("the child has got %q, want only the datagram of the allowed sender", got)
		}
	})
}

// A client sends numbered datagrams throughout each resume.
func TestNoDatagramIsDeliveredTwice(t *testing.T) {
	n := node.New(t)
	events := followWakeups(t, n)
	child := n.Boot(t, n.Add(t, "tenant", netlab.New(t), "eth0"), "1")
	server := netlab.ListenUDPIn(t, child.Namespace, netlab.IPv4.Family, 7)
	client, err := net.Dial("udp", netlab.At(child.Endpoint.Address.String(), 7))
	netlab.Must(t, err)
	defer client.Close()
	sent := uint32(0)
	send := func() {
		sent++
		_, _ = client.Write(binary.BigEndian.AppendUint32(nil, sent)) // an ICMP error may have come back
	}
	seen := map[uint32]bool{}
	for range 10 {
		netlab.Must(t, child.Shim.Stop())
		awaitWakeup(t, events, child.Endpoint, send)
		var sending sync.WaitGroup
		var resumed atomic.Bool
		sending.Go(func() {
			for !resumed.Load() {
				send()
				time.Sleep(500 * time.Microsecond)
			}
		})
		child.StartShim(t)
		child.WaitLink(t)
		resumed.Store(true)
		sending.Wait()
		for number := make([]byte, 4); ; {
			netlab.Must(t, server.SetDeadline(time.Now().Add(20*time.Millisecond)))
			if _, err := server.Read(number); err != nil {
				break
			}
			got := binary.BigEndian.Uint32(number)
			if seen[got] {
				t.Fatalf("the child has got datagram %d twice", got)
			}
			seen[got] = true
		}
	}
	if len(seen) == 0 {
		t.Error("no datagram has arrived")
	}
}
