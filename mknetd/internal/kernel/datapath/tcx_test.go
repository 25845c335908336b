package datapath

import (
	"strings"
	"testing"

	"mknet/mknetd/internal/kernel/tc"
	"mknet/tests/lab/netlab"
)

// Block and Ensure replace each other's programs. A kernel without tcx gets a clsact.
func TestTCX(t *testing.T) {
	defer func(probe func() bool) { tc.HasTCX = probe }(tc.HasTCX)
	d := open(t, Config{TCX: func(string) bool { return true }})
	netlab.Uplink(t, 1500)
	for host, has := range map[int]bool{10: tc.HasTCX(), 11: false} {
		tc.HasTCX = func() bool { return has }
		a := startPod(t, d, host, 1500)
		if qdiscs := netlab.Run(t, "tc", "qdisc", "show", "dev", a.HostLink); strings.Contains(qdiscs, "clsact") == has {
			t.Errorf("the kernel has tcx: %v, and the link has %s", has, qdiscs)
		}
		if err := d.Block(a.HostLink); err != nil {
			t.Fatal(err)
		}
		netlab.MustNotPing(t, nil, a.Address.String())
		if faults, err := d.Check(a.Endpoint); err != nil || len(faults) != len(hooks) {
			t.Errorf("check of a blocked link: %v, %v", faults, err)
		}
		a.heal(t)
		netlab.MustPing(t, nil, a.Address.String())
	}
}
