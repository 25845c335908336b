// Package capability names the privileges that this process lacks. The kernel says only
// "operation not permitted", which tells root in a container nothing.
package capability

import (
	"errors"
	"fmt"
	"os"
	"strings"

	"golang.org/x/sys/unix"
)

// Capability is one of capabilities(7).
type Capability struct {
	name string
	bits uint64 // each of them grants it
}

// The capabilities that mknetd asks for.
var (
	NetAdmin  = Capability{"CAP_NET_ADMIN", 1 << unix.CAP_NET_ADMIN}
	NetRaw    = Capability{"CAP_NET_RAW", 1 << unix.CAP_NET_RAW}
	SysAdmin  = Capability{"CAP_SYS_ADMIN", 1 << unix.CAP_SYS_ADMIN}
	SysPtrace = Capability{"CAP_SYS_PTRACE", 1 << unix.CAP_SYS_PTRACE}
	BPF       = Capability{"CAP_BPF", 1<<unix.CAP_BPF | 1<<unix.CAP_SYS_ADMIN}
)

// AsRoot is the Cure for an ordinary user.
const AsRoot = "run it as root"

// Error says what is missing, and how to get it.
type Error struct {
	What, Cure string
	NeedsRoot  bool // the caller is an ordinary user, and sudo would help
}

func (e *Error) Error() string { return e.What + "\n  -> " + e.Cure }

// Check returns an *Error if the process lacks some of these capabilities.
func Check(needed ...Capability) error {
	var sets [2]unix.CapUserData
	if err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &sets[0]); err != nil {
		return nil // the work itself will show it
	}
	effective := uint64(sets[1].Effective)<<32 | uint64(sets[0].Effective)
	var missing []string
	for _, c := range needed {
		if effective&c.bits == 0 {
			missing = append(missing, c.name)
		}
	}
	if len(missing) == 0 {
		return nil
	}
	names := strings.Join(missing, " and ")
	if os.Geteuid() != 0 {
		return &Error{What: "this needs " + names, Cure: AsRoot, NeedsRoot: true}
	}
	return &Error{
		What: "root lacks " + names + " here, as in a container without privileges",
		Cure: "use the host or a VM, or start the container with --privileged",
	}
}

// hostUserNamespace is the inode of the first user namespace, the kernel's PROC_USER_INIT_INO.
const hostUserNamespace = 0xeffffffd

// CheckOnHost is like Check, but does not count capabilities in a user namespace, as bpf(2) does not.
func CheckOnHost(needed ...Capability) error {
	var ns unix.Stat_t
	if err := unix.Stat("/proc/self/ns/user", &ns); err != nil || ns.Ino == hostUserNamespace {
		return Check(needed...)
	}
	return &Error{
		What: "this is a user namespace, as in a rootless container, so it lacks the host's CAP_BPF and CAP_SYS_ADMIN",
		Cure: "use the host or a VM, or let the host's root start the container with --privileged",
	}
}

// Explain puts the missing capabilities before a failure. It does not look for EPERM, because
// iptables and some libraries pass on only a text.
func Explain(failure error, needed ...Capability) error {
	if _, explained := errors.AsType[*Error](failure); explained || failure == nil {
		return failure
	}
	if missing := CheckOnHost(needed...); missing != nil && os.Geteuid() == 0 {
		return fmt.Errorf("%w\n  the failure: %w", missing, failure)
	}
	return failure
}

// MissingForDaemon returns nil if this process could be the daemon.
func MissingForDaemon() *Error {
	missing, _ := errors.AsType[*Error](CheckOnHost(NetAdmin, SysAdmin))
	return missing
}
