//go:build upgrade

package upgrade

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// An image can keep its agent for long, and a runtime its shim.
func TestShimAndAgentOfDifferentReleases(t *testing.T) {
	old := released(t)
	for name, mix := range map[string]func(*node.Node){
		"old agent":  func(n *node.Node) { n.Agent = old.Agent },
		"old shim":   func(n *node.Node) { n.Shim = old.Shim },
		"old mknetd": func(n *node.Node) { n.Daemon = old.Daemon },
	} {
		t.Run(name, func(t *testing.T) {
			n := node.Prepare(t)
			mix(n)
			n.Start(t)
			child := n.BootAlone(t, n.Add(t, "kid", netlab.New(t), "eth0"), "boot-1")
			server := sites.Listen(t, n.Internet, 7000)
			for i, flags := range [][]string{nil, {"--sealed"}} {
				child.StartShim(t, flags...)
				child.WaitLink(t)
				before := child.ShimCounters(t).Sessions
				echoBulk(t, child.Namespace, server)
				if after := child.ShimCounters(t).Sessions; after != before {
					t.Errorf("%v: the transfer has ended %d sessions", flags, after-before)
				}
				wantReceived(t, n, child, (i+1)*bulkBytes)
				child.Shim.Kill()
			}
		})
	}
}

// A shim of the last release runs on beside the new mknetd, and a new shim then continues its total.
func TestRunningShimKeepsItsBill(t *testing.T) {
	c, today := newCDN(t)
	child := c.Boot(t, c.Add(t, "kid", netlab.New(t), "eth0"), "boot-1")
	server := sites.Listen(t, c.Internet, 7000)
	echoBulk(t, child.Namespace, server)
	c.Stop(t)
	echoBulk(t, child.Namespace, server)
	c.Programs = today
	c.Start(t)
	netlab.Eventually(t, node.Patience, func() error { // until the shim has reported
		_, err := c.Client(t).Counters(t.Context(), child.Endpoint.Generation)
		return err
	})
	echoBulk(t, child.Namespace, server)
	wantReceived(t, c.Node, child, 3*bulkBytes)
	netlab.Must(t, child.Shim.Stop())
	child.StartShim(t)
	child.WaitLink(t)
	echoBulk(t, child.Namespace, server)
	wantReceived(t, c.Node, child, 4*bulkBytes)
}

// wantReceived waits for a child's total. Headers, ACKs and repeated segments add to the payload.
func wantReceived(t *testing.T, n *node.Node, child *node.Child, payloadBytes int) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		total, err := n.Client(t).Usage(t.Context(), child.Endpoint.Generation)
		if got := int(total.ReceivedBytes); err != nil || got < payloadBytes || got > payloadBytes*3/2 {
			return errors.Join(err, fmt.Errorf("%d bytes are billed for a payload of %d", got, payloadBytes))
		}
		return nil
	})
}

const bulkBytes = 8 << 20

// echoBulk sends several windows of the pump to the server and back.
func echoBulk(t *testing.T, from *netlab.Namespace, server net.Listener) {
	var client net.Conn
	var err error
	from.Do(t, func() { client, err = net.DialTimeout("tcp", netlab.At(netlab.InternetAddr, 7000), node.Patience) })
	netlab.Must(t, err)
	defer client.Close()
	accepted, err := server.Accept()
	netlab.Must(t, err)
	defer accepted.Close()
	netlab.Must(t, client.SetDeadline(time.Now().Add(node.Patience)))
	sent, got := make([]byte, bulkBytes), make([]byte, bulkBytes)
	_, _ = rand.Read(sent) // it never fails
	// The wrapper prevents a splice. Go would keep its pipe until a garbage collection, and netlab.Clean would report it.
	go func() { _, _ = io.Copy(accepted, struct{ io.Reader }{accepted}) }()
	go func() { _, _ = client.Write(sent) }() // after an error, the read fails too
	_, err = io.ReadFull(client, got)
	netlab.Must(t, err)
	if !bytes.Equal(got, sent) {
		t.Error("the echo differs")
	}
}
