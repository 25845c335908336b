package shim

import (
	"context"
	"net"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// followWakeups returns the events of all children.
func followWakeups(t *testing.T, n *node.Node) <-chan api.Wakeup {
	c, err := client.New(n.Socket, client.WithPatience(node.Patience))
	netlab.Must(t, err)
	events := make(chan api.Wakeup, 1000)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = c.Wakeups(ctx, endpoint.Attachment{}, func(event api.Wakeup) error { // a test may stop mknetd
			events <- event
			return nil
		})
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
	})
	return events
}

// awaitWakeup calls send until an event comes, because mknetd begins to watch a moment after the UNBIND.
func awaitWakeup(t *testing.T, events <-chan api.Wakeup, of endpoint.Endpoint, send func()) {
	t.Helper()
	for late := time.After(node.Patience); ; {
		send()
		select {
		case event := <-events:
			if event.Generation != of.Generation || event.Attachment != of.Attachment {
				t.Fatalf("the event is %+v, want one for %s", event, of.Attachment)
			}
			return
		case <-time.After(100 * time.Millisecond):
		case <-late:
			t.Fatalf("no event for %s", of.Attachment)
		}
	}
}

func TestPacketWakesAParkedChild(t *testing.T) {
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		n := node.NewIn(t, f)
		events := followWakeups(t, n)
		plain := n.Boot(t, n.Add(t, "plain", netlab.New(t), "eth0"), "1")
		guarded := n.Boot(t, n.Add(t, "guarded", netlab.New(t), "eth0"), "1")
		n.Confine(t, "guarded", "{ingress: [{protocol: udp, ports: [{port: 7}]}, {protocol: tcp, ports: [{port: 7}]}]}")
		at := func(child *node.Child, port int) string { return netlab.At(f.Of(child.Endpoint), port) }
		inside, outside := n.ConnectIn(t, &node.Workload{Namespace: plain.Namespace, Endpoint: plain.Endpoint}, f)
		server := netlab.ListenUDPIn(t, guarded.Namespace, f.Family, 7)
		_, ending := n.ConnectIn(t, &node.Workload{Namespace: guarded.Namespace, Endpoint: guarded.Endpoint}, f)
		sendTo := func(address string) func() {
			conn, err := net.Dial("udp", address)
			netlab.Must(t, err)
			t.Cleanup(func() { conn.Close() })
			return func() { _, _ = conn.Write([]byte("wake")) } // a denial may give an error
		}
		netlab.Must(t, guarded.Shim.Stop())
		netlab.Must(t, plain.Shim.Stop())
		n.Stop(t)
		n.Start(t)

		// No FIN, denied packet or diagnosis counts, so the first event is that of an open connection.
		netlab.Must(t, ending.Close())
		n.Doctor(t)
		n.Command("trace", f.Host, at(guarded, 7))
		n.Command("trace", f.Host, f.Of(plain.Endpoint))
		sendTo(at(guarded, 8))()
		if len(events) > 0 {
			t.Fatalf("an event without a client: %+v", <-events)
		}
		_, err := outside.Write([]byte("x"))
		netlab.Must(t, err)
		awaitWakeup(t, events, plain.Endpoint, func() {})

		flood := sendTo(at(guarded, 7))
		awaitWakeup(t, events, guarded.Endpoint, flood)
		for range 5000 {
			flood()
		}
		late := followWakeups(t, n)
		for range 2 {
			select {
			case <-late:
			case <-time.After(node.Patience):
				t.Fatal("a new reader misses a packet that waits")
			}
		}

		// Nobody repeats a datagram, so mknetd has kept it.
		for child, conn := range map[*node.Child]net.Conn{guarded: server, plain: inside} {
			child.StartShim(t)
			netlab.Must(t, conn.SetDeadline(time.Now().Add(node.Patience)))
			_, err := conn.Read(make([]byte, 10))
			netlab.Must(t, err)
		}
		if len(events) > 0 {
			t.Errorf("the flood has made %d more events", len(events))
		}

		netlab.Must(t, guarded.Shim.Stop())
		awaitWakeup(t, events, guarded.Endpoint, flood)
	})
}
