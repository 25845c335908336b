package usage

import (
	"errors"
	"net"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A child gets more than its link can carry. Its final total has what arrived, however its shim ends.
func TestOverloadedChildPaysForWhatArrives(t *testing.T) {
	n := node.NewDual(t)
	for _, c := range []struct {
		name       string
		daemonDown bool
		end        func(*testing.T, *node.Child)
	}{
		{"polled", false, func(t *testing.T, c *node.Child) { netlab.Must(t, c.Shim.Stop()) }},
		{"detached", false, func(t *testing.T, c *node.Child) {
			netlab.Must(t, n.Client(t).Unbind(t.Context(), c.Endpoint.Generation, api.UnbindRequest{Sandbox: c.Sandbox}))
		}},
		{"killed-unseen", true, func(_ *testing.T, c *node.Child) { c.Shim.Kill() }},
	} {
		n.Run(t, c.name, func(t *testing.T) {
			w := bootSlowChild(t, n, c.name)
			arrived := startCuttingCapture(t, w.Namespace)
			start := usageOf(t, n, w.Workload)
			client, server := n.Connect(t, w.Workload)
			receiver := netlab.ListenUDP(t, w.Namespace, openPort)
			sender, err := net.Dial("udp", netlab.At(w.Addr(), openPort))
			netlab.Must(t, err)
			defer sender.Close()
			if c.daemonDown {
				n.Kill(t)
			}
			transfer(t, server, client, 500_000) // in GSO packets
			netlab.Eventually(t, node.Patience, func() error {
				for range 3000 {
					_, _ = sender.Write(make([]byte, 1300)) // a full queue may refuse it
				}
				if !c.daemonDown {
					counted := usageOf(t, n, w.Workload).ReceivedBytes - start.ReceivedBytes
					if underWay := int64(counted) - int64(arrived.read(t).bytes); underWay > windowBytes*11/10 {
						t.Fatalf("%d bytes more are counted than have arrived", underWay)
					}
				}
				if w.child.ShimCounters(t).Dropped(api.BacklogFull) < 1000 {
					return errors.New("the shim drops too little")
				}
				return nil
			})
			awaitEndOfFlood(t, sender, receiver)
			c.end(t, w.child)
			if c.daemonDown {
				n.Start(t)
			}
			netlab.Must(t, n.Del(t, w.Endpoint))
			final, want := loggedTotals(t, n.Dir+"/mknetd.log", w.Endpoint), arrived.read(t)
			netlab.Must(t, errors.Join(
				within1Percent("received packets", final.ReceivedPackets-start.ReceivedPackets, want.packets),
				within1Percent("received bytes", final.ReceivedBytes-start.ReceivedBytes, want.bytes),
			))
		})
	}
}

// windowBytes is what the shim may have sent before the agent reads it.
const windowBytes = 1 << 20

// awaitEndOfFlood sends a last datagram. That keeps its place in its flow, so all others have then left the backlog.
func awaitEndOfFlood(t *testing.T, sender net.Conn, receiver *net.UDPConn) {
	netlab.Eventually(t, node.Patience, func() error {
		_, _ = sender.Write([]byte{1}) // a full queue may refuse it
		netlab.Must(t, receiver.SetReadDeadline(time.Now().Add(200*time.Millisecond)))
		for {
			if size, err := receiver.Read(make([]byte, 2)); err != nil || size == 1 {
				return err
			}
		}
	})
}
