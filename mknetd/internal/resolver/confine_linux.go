package resolver

import (
	"errors"
	"fmt"
	"net/netip"
	"syscall"

	"github.com/landlock-lsm/go-landlock/landlock"
	"golang.org/x/sys/unix"
)

const nobody = 65534

// confine leaves the process its descriptors, UDP, and TCP to the ports of DNS servers.
func confine(servers []netip.AddrPort) error {
	if err := errors.Join(syscall.Setgroups(nil), syscall.Setgid(nobody), syscall.Setuid(nobody)); err != nil {
		return fmt.Errorf("become user %d: %w (the resolver needs CAP_SETUID and CAP_SETGID)", nobody, err)
	}
	var rules []landlock.Rule
	for _, s := range servers { // a changed resolv.conf brings no new port
		rules = append(rules, landlock.ConnectTCP(s.Port()))
	}
	return errors.Join(unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0), landlock.V8.BestEffort().Restrict(rules...))
}
