package netlab

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// addsAddress matches a command line that may add an IPv6 address.
var addsAddress = regexp.MustCompile(`(?s)\bip\b.*( nodad\b| addr(ess)? (add|replace) .*::| -batch )`)

// awaitAddresses waits until the kernel accepts packets to the new IPv6 addresses of all namespaces. Even with nodad,
// `ip` returns before that, and on a busy machine a datagram is lost. One worker of the kernel starts all addresses
// in their order (since Linux 6.9), so it is enough to add one more in a namespace of its own, and to wait for that.
// An address with duplicate address detection still needs its second.
func awaitAddresses() error {
	if _, err := os.Stat("/proc/sys/net/ipv6"); errors.Is(err, os.ErrNotExist) { // the minimal kernel
		return nil
	}
	return apart(func() error { return unix.Unshare(unix.CLONE_NEWNET) }, func() error {
		if err := (End{Link: "lo"}).raise(); err != nil {
			return err
		}
		return End{Link: "lo", Addr: "2001:db8::1/128"}.raise()
	})
}

// AddressBacklog returns a shell command that keeps the kernel's worker busy for a moment, as a loaded host does. Each
// address of a link that comes up is one of its tasks, and a new address waits behind them.
func AddressBacklog(t *testing.T) string {
	t.Helper()
	var batch strings.Builder
	for i := range 2000 {
		fmt.Fprintf(&batch, "address add fd77::%x dev v0 nodad\n", i+1)
	}
	busy := New(t)
	busy.Run(t, "sh", "-ec", `ip link add v0 type veth peer v1; ip link set v1 up; ip -batch $0
		sysctl net.ipv6.conf.v0.keep_addr_on_down=1`, WriteFile(t, batch.String()))
	return fmt.Sprintf("ip -n %[1]s link set v0 down; ip -n %[1]s link set v0 up", busy.Name)
}
