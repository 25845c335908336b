package shim

import (
	"net"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestClientAtTheProbesAddressWakesAChild(t *testing.T) {
	n := node.New(t, "probePeers: ['"+netlab.InternetAddr+":443']")
	events := followWakeups(t, n)
	child := n.Boot(t, n.AddWorkload(t, "multikernel", "tenant", nil).Endpoint, "1")
	n.Command("policy", "allow", "tenant", "-p", "0.0.0.0:8007:7")
	netlab.Must(t, child.Shim.Stop())
	n.Stop(t)
	n.Start(t) // now mknetd watches the child
	n.Doctor(t)
	if len(events) > 0 {
		t.Fatalf("the probe has caused the event %+v", <-events)
	}
	awaitWakeup(t, events, child.Endpoint, func() {
		n.Internet.Do(t, func() { _, _ = net.DialTimeout("tcp", netlab.At(netlab.IPv4.Host, 8007), 10*time.Millisecond) })
	})
}
