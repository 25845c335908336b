package netlab

import (
	"errors"
	"os"
	"regexp"

	"golang.org/x/sys/unix"
)

// startsAddresses matches a command line that may add an address, or bring up a link with its addresses.
var startsAddresses = regexp.MustCompile(`(?s)\bip\b.*( addr(ess)? (add|replace) | up\b| -batch )`)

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
