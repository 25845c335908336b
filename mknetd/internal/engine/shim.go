package engine

import (
	"fmt"

	"mknet/internal/linux/process"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Two kinds of process call ATTACH, and Binding.Shim names either:
//
//   - The program mk-shim lives for one child. It carries that child until it ends, so mknetd
//     takes the TUN away and waits for that end (evict.go).
//   - Any other program is a runtime, which may have other children now or later. It carries a
//     child while a queue of the TUN is open, and mknetd only takes the TUN away.

// liveShim returns the shim or runtime that attached last, or nil if it has certainly ended.
func liveShim(ep endpoint.Endpoint) *endpoint.Process {
	carrier := ep.Binding.Carrier()
	if carrier == nil || !process.Lives(*carrier) {
		return nil
	}
	return carrier
}

func processName(p endpoint.Process) string {
	if p.Comm == "" {
		return fmt.Sprintf("process (pid %d)", p.PID)
	}
	return fmt.Sprintf("%s (pid %d)", p.Comm, p.PID)
}

// noTun is the error for calls that work only with child kernels.
func noTun(ep endpoint.Endpoint, verb string) error {
	what := "an ordinary pod"
	if ep.Mode.HasNIC() {
		what = "a guest with a NIC"
	}
	return api.Errorf(api.Unsupported, "endpoint %s: is %s (mode %s), it has no TUN to %s",
		ep.Generation, what, ep.Mode, verb)
}
