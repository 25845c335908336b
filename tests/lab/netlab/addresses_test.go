package netlab_test

import (
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"

	"mknet/internal/linux/fib"
	"mknet/tests/lab/netlab"
)

func TestAddressWorksWhenItsCommandReturns(t *testing.T) {
	backlog := netlab.AddressBacklog(t)
	for _, command := range []string{
		"ip addr add fd00::9 dev lo nodad",
		"ip link add x0 up type veth peer x1; ip link set x1 up; ip address replace fd00::9/64 dev x0 nodad",
	} {
		ns := netlab.New(t)
		ns.Run(t, "sh", "-ec", backlog+"; "+command)
		var isLocal bool
		var err error
		ns.Do(t, func() { isLocal, err = fib.IsLocal(&netlink.Handle{}, netip.MustParseAddr("fd00::9")) })
		if !isLocal {
			t.Errorf("after %q, the address has no local route (%v)", command, err)
		}
	}
}
