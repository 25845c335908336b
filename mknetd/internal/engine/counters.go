package engine

import (
	"context"
	"net"
	"sync"
	"time"

	"mknet/internal/watch"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

// shimCounters has the last report of each shim. It is only in memory, because shims
// report their totals to the next mknetd too.
type shimCounters struct {
	mu   sync.Mutex
	of   map[endpoint.Generation]shimReport // nil before the first report
	gone api.Counters                       // totals of deleted endpoints, so that sums never go down
}

// shimReport is a report, and the binding under which it came.
type shimReport struct {
	api.CountersReply
	binding *endpoint.Binding // nil for a runtime of the line protocol
}

// replyFor returns the report for the endpoint's present binding. The totals are those of all shims,
// but the cause for being offline ends with the next ATTACH or sandbox.
func (r shimReport) replyFor(now *endpoint.Binding) api.CountersReply {
	reply := r.CountersReply
	if !sameAttach(r.binding, now) {
		reply.Offline = api.Offline{}
	}
	return reply
}

// sameAttach returns true if no other shim and no other sandbox has come between two bindings.
func sameAttach(then, now *endpoint.Binding) bool {
	if then == nil || now == nil || now.Shim == nil {
		return false
	}
	// A runtime runs its next shim in the same process, but that one needs a new nonce.
	attachedAgain := now.NonceUsed && now.NonceHash != then.NonceHash
	return now.Sandbox == then.Sandbox && sameProcess(*now.Shim, *then.Shim) && !attachedAgain
}

// drop forgets a deleted endpoint, but keeps its counters in gone.
func (f *shimCounters) drop(gen endpoint.Generation) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if rep, ok := f.of[gen]; ok {
		f.gone = rep.Counters.Plus(f.gone)
		f.gone.RTTNanoseconds = 0
	}
	delete(f.of, gen)
}

// total returns the sum of all endpoints, with the longest round trip.
func (f *shimCounters) total() api.Counters {
	f.mu.Lock()
	defer f.mu.Unlock()
	sum := f.gone
	longest := int64(0)
	for _, rep := range f.of {
		sum = rep.Counters.Plus(sum)
		longest = max(longest, rep.Counters.RTTNanoseconds)
	}
	sum.RTTNanoseconds = longest
	return sum
}

// offline returns the cause in the last report of the endpoint's shim, if that has one.
func (f *shimCounters) offline(ep endpoint.Endpoint) api.Offline {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.of[ep.Generation].replyFor(ep.Binding).Offline
}

// ReportCounters stores the totals from the attached shim. It does not lock the
// endpoint, because a shim may report during a DEL.
func (e *Engine) ReportCounters(
	_ context.Context, gen endpoint.Generation, req api.CountersReport, peer endpoint.Process,
) error {
	// Read the record under this lock, which drop needs too. So no report is stored
	// after the endpoint's deletion.
	e.shimCounters.mu.Lock()
	defer e.shimCounters.mu.Unlock()
	ep, err := e.store.Get(gen)
	switch {
	case err != nil:
		return err
	case ep.Binding == nil || ep.Binding.Sandbox != req.Sandbox:
		return api.Errorf(api.StaleGeneration, "endpoint %s: is not bound to sandbox %s", gen, req.Sandbox)
	}
	if err := checkAttached(ep, peer); err != nil {
		return err
	}
	if err := e.shimCounters.setLocked(gen, req); err != nil {
		return err
	}
	stored := e.shimCounters.of[gen]
	stored.binding = ep.Binding
	stored.Offline = printableOffline(req.Offline)
	e.shimCounters.of[gen] = stored
	return nil
}

// printableOffline cuts and cleans a cause, because the child may have chosen its text.
func printableOffline(o api.Offline) api.Offline {
	if o.Cause == "" {
		return api.Offline{}
	}
	return api.Offline{Cause: pump.Printable(o.Cause), Text: pump.Printable(o.Text)}
}

func (f *shimCounters) setLocked(gen endpoint.Generation, report api.CountersReport) error {
	totals := report.Counters
	if below := totals.Below(f.of[gen].Counters); below != "" {
		return api.Errorf(api.FailedPrecondition, "endpoint %s: %s: counters never go down (read them first and add to them)",
			gen, below)
	}
	if f.of == nil {
		f.of = map[endpoint.Generation]shimReport{}
	}
	f.of[gen] = shimReport{CountersReply: api.CountersReply{
		Generation: gen,
		ReportedAt: time.Now(),
		Counters:   totals,
		NoIPv6:     pump.Printable(report.NoIPv6),
	}}
	return nil
}

// Counters returns the last report of the endpoint's shim. For a pod it returns the
// counters of its eBPF programs.
func (e *Engine) Counters(_ context.Context, gen endpoint.Generation) (api.CountersReply, error) {
	ep, err := e.store.Get(gen)
	if err != nil {
		return api.CountersReply{}, err
	}
	if !ep.Mode.HasShim() {
		return e.policy.PathCounters(ep)
	}
	e.watching.Notify(gen, watch.Asked)
	e.shimCounters.mu.Lock()
	defer e.shimCounters.mu.Unlock()
	rep, ok := e.shimCounters.of[gen]
	if !ok {
		return api.CountersReply{}, api.Errorf(api.NotFound,
			"endpoint %s: no shim has reported its counters to this mknetd (a running one does within a few seconds)",
			gen)
	}
	return rep.replyFor(ep.Binding), nil
}

// Watch checks that the caller is the endpoint's shim. keep takes its connection.
func (e *Engine) Watch(gen endpoint.Generation, peer endpoint.Process) (keep func(*net.UnixConn), err error) {
	check := func() error {
		ep, err := e.store.Get(gen)
		if err != nil {
			return err
		}
		return checkAttached(ep, peer)
	}
	keep = func(conn *net.UnixConn) {
		e.shimCounters.mu.Lock() // see ReportCounters
		defer e.shimCounters.mu.Unlock()
		if check() != nil {
			_ = conn.Close()
			return
		}
		e.watching.Add(gen, conn)
	}
	return keep, check()
}

func checkAttached(ep endpoint.Endpoint, peer endpoint.Process) error {
	if ep.Binding == nil || ep.Binding.Shim == nil || !sameProcess(*ep.Binding.Shim, peer) {
		return api.Errorf(api.StaleGeneration, "endpoint %s: %s is not the shim that attached last",
			ep.Generation, processName(peer))
	}
	return nil
}
