package engine

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/system/process"
	"mknet/spec/crash"
	"mknet/spec/endpoint"
)

// Two kinds of process call ATTACH, and Binding.Shim names either:
//
//   - The program mk-shim lives for one child. It carries that child until it ends, and mknetd
//     kills it to take the child away.
//   - Any other program is a runtime, which may have other children now or later. It carries a
//     child while a queue of the TUN is open, and mknetd only takes the TUN away.

var shimKilled = crash.New("engine.shim-killed")

// killWait is how long to wait for the end of a killed shim. If it takes longer, mknetd
// replaces the TUN.
const killWait = 2 * time.Second

// liveShim returns the shim or runtime that attached last, or nil if it has certainly ended.
func liveShim(ep endpoint.Endpoint) *endpoint.Process {
	carrier := ep.Binding.Carrier()
	if carrier == nil || !process.Lives(*carrier) {
		return nil
	}
	return carrier
}

// activeCarrier returns the process that may still carry the endpoint's packets, or nil. A
// runtime of the line protocol counts until its RELEASE or its end, as that protocol promises.
func (e *Engine) activeCarrier(ctx context.Context, ep endpoint.Endpoint) *endpoint.Process {
	carrier := liveShim(ep)
	if carrier == nil || ep.Binding.Shim == nil || process.IsShim(*carrier) || e.mayHaveOpenQueue(ctx, ep) {
		return carrier
	}
	return nil
}

// mayHaveOpenQueue returns false if certainly no process has a queue of the endpoint's TUN.
func (e *Engine) mayHaveOpenQueue(ctx context.Context, ep endpoint.Endpoint) bool {
	ns, err := e.reopen(ctx, ep)
	if err != nil {
		return true
	}
	if ns == nil { // an open queue keeps a namespace alive that has no path any more
		return !e.namespaceGone(ctx, ep)
	}
	defer ns.Close()
	open, err := e.links.HasOpenQueue(ctx, ep, ns)
	return open || err != nil
}

// killShimLocked kills the process that attached last, if that is a mk-shim of this endpoint alone.
// To take the TUN is not enough for it: a paused shim keeps its connection to the child, which is
// dangerous on Multikernel Linux.
//
// The process may survive, so delete or replace the TUN afterwards. Lock the attachment first.
func (e *Engine) killShimLocked(ep endpoint.Endpoint) {
	if ep.Binding == nil || ep.Binding.Shim == nil {
		return
	}
	shim := *ep.Binding.Shim
	pidfd, err := process.Open(shim)
	if errors.Is(err, process.ErrGone) {
		return
	}
	if err != nil {
		e.log.Error("open the previous shim", "generation", ep.Generation.String(), "err", err)
		return
	}
	defer unix.Close(pidfd)
	if !process.IsShim(shim) || e.carriesAnother(shim, ep.Generation) {
		return
	}
	if err := unix.PidfdSendSignal(pidfd, unix.SIGKILL, nil, 0); err != nil {
		if !errors.Is(err, unix.ESRCH) {
			e.log.Error("kill the previous shim", "generation", ep.Generation.String(), "err", err)
		}
		return
	}
	process.HasEnded(pidfd, killWait)
	shimKilled.Here()
	e.event("shim-killed", ep, shim)
}

// carriesAnother returns true if the process has attached to an endpoint other than gen.
func (e *Engine) carriesAnother(p endpoint.Process, gen endpoint.Generation) bool {
	others := e.store.Select(func(ep *endpoint.Endpoint) bool {
		carrier := ep.Binding.Carrier()
		return ep.Generation != gen && carrier != nil && sameProcess(*carrier, p)
	})
	return len(others) > 0
}

func processName(p endpoint.Process) string {
	if p.Comm == "" {
		return fmt.Sprintf("process (pid %d)", p.PID)
	}
	return fmt.Sprintf("%s (pid %d)", p.Comm, p.PID)
}
