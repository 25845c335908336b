package pump

import (
	"context"
	"net"
	"sync"
	"testing"

	data "mknet/shim/pump"
	"mknet/shim/tun"
	"mknet/tests/lab/netlab"
)

// A program of release 0.1 joins two namespaces, and leaves no device behind.
func TestDeprecatedFunctionsCarryPackets(t *testing.T) {
	spaces, queues := []*netlab.Namespace{netlab.New(t), netlab.New(t)}, []*tun.Queue(nil)
	var plain *tun.Queue
	var errLanes, errPlain error
	spaces[0].Do(t, func() { queues, errLanes = tun.AttachLanes("t0", 1, false) })
	spaces[1].Do(t, func() { plain, errPlain = tun.OpenPlain("t0", false) })
	if errLanes != nil || errPlain != nil {
		t.Fatal(errLanes, errPlain)
	}
	queues = append(queues, plain)
	ctx, stop := context.WithCancel(t.Context())
	var running sync.WaitGroup
	a, b := net.Pipe()
	for i, address := range []string{"10.1.0.1/30", "10.1.0.2/30"} {
		spaces[i].Run(t, "ip", "address", "add", address, "dev", "t0")
		spaces[i].Run(t, "ip", "link", "set", "t0", "up")
	}
	for i, conn := range []net.Conn{a, b} {
		running.Go(func() { t.Log(data.RunNaive(ctx, new(data.Counters), queues[i], conn)) })
	}
	netlab.MustPing(t, spaces[0], "10.1.0.2")
	stop()
	running.Wait()
	if err := tun.CloseAll(queues); err != nil {
		t.Error(err)
	}
	for _, ns := range spaces {
		if out, err := ns.Try("ip", "link", "show", "t0"); err == nil {
			t.Errorf("the device stays: %s", out)
		}
	}
}
