package datapath

import (
	"testing"

	"mknet/tests/lab/netlab"
)

// The total includes deleted endpoints, so it never goes down.
func TestTotalNeverGoesDown(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	total := func() Counters {
		t.Helper()
		c, err := d.Total()
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	before := total()
	a, b := startPod(t, d, 10, 1500), startPod(t, d, 20, 1500)
	a.mustPing(t, b.Address)
	was := total()
	if n := was[Peer].Packets - before[Peer].Packets; n != 6 {
		t.Errorf("%d packets by %s, want 6: 3 requests and their answers", n, Peer)
	}
	if err := d.Remove(a.Endpoint); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Counters(a.Address); err == nil {
		t.Error("an endpoint that is gone has counters")
	}
	now := total()
	for i := range now { // the kernel may send IPv6 packets at any time
		if now[i].Packets < was[i].Packets || now[i].Bytes < was[i].Bytes || Outcome(i) == Peer && now[i] != was[i] {
			t.Errorf("%s after a removal: %v, was %v", Outcome(i), now[i], was[i])
		}
	}
	a.heal(t)
	a.mustPing(t, b.Address)
	if n := total()[Peer].Packets - was[Peer].Packets; n != 6 {
		t.Errorf("%d packets by %s since the endpoint came again, want 6", n, Peer)
	}
}
