package engine

import (
	"errors"
	"testing"

	"mknet/mknetd/internal/flows"
	"mknet/mknetd/internal/host"
	"mknet/tests/lab/netlab"
)

// While mknetd cannot make the shared rules, it has not compared its endpoints with the
// kernel. So health must not say that nothing is pending.
func TestPendingUntilTheNodeIsRight(t *testing.T) {
	e := kernelEngine(t, func(string, string) {})
	netlab.Run(t, "ip", "link", "add", "a+b", "type", "veth", "peer", "name", "other")
	t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", "a+b") })
	cfg := e.cfg.Config
	cfg.Egress = "a+b" // iptables cannot match this name
	e.host = host.New(host.Config{Config: cfg}, e.log, e.links, e.firewall, e.store)
	e.queue.markUnchecked(sharedObjects)
	e.queue.AddShared()
	e.work.Go(e.reconcileQueue)
	netlab.Eventually(t, patience, func() error {
		if e.queue.NumRequeues(sharedObjects) < 2 {
			return errors.New("the node was not tried twice")
		}
		return nil
	})
	if n := e.Status(&flows.Recorder{Config: cfg, Store: e.store}).Health(t.Context()).Pending; n != 1 {
		t.Errorf("%d are pending, want 1", n)
	}
	e.Close()
	e.policy.Close()
	if err := e.Purge(t.Context(), func(string) {}); err != nil {
		t.Error(err)
	}
}
