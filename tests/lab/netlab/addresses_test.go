package netlab_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"

	"mknet/internal/linux/fib"
	"mknet/tests/lab/netlab"
)

func TestAddressWorksWhenItsCommandReturns(t *testing.T) {
	// Each address of a link that comes up is one task of the kernel's worker, and a new address waits behind them.
	var batch strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&batch, "address add fd77::%x dev v0 nodad\n", i+1)
	}
	busy := netlab.New(t)
	busy.Run(t, "sh", "-ec", `ip link add v0 type veth peer v1; ip link set v1 up; ip -batch $0
		sysctl net.ipv6.conf.v0.keep_addr_on_down=1`, netlab.WriteFile(t, batch.String()))
	delay := fmt.Sprintf("ip -n %[1]s link set v0 down; ip -n %[1]s link set v0 up; ", busy.Name)

	for _, command := range []string{
		"ip addr add fd00::9 dev lo nodad",
		"ip link add x0 up type veth peer x1; ip link set x1 up; ip address replace fd00::9/64 dev x0 nodad",
	} {
		ns := netlab.New(t)
		ns.Run(t, "sh", "-ec", delay+command)
		var isLocal bool
		var err error
		ns.Do(t, func() { isLocal, err = fib.IsLocal(&netlink.Handle{}, netip.MustParseAddr("fd00::9")) })
		if !isLocal {
			t.Errorf("after %q, the address has no local route (%v)", command, err)
		}
	}
}
