package engine

import (
	"context"
	"net"
	"sync"
	"time"

	"mknet/internal/link/watch"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

// ShimReports has the last report of each shim, and the connection on which the shim waits for news. Reports are only
// in memory, because shims report their totals to the next mknetd too.
//
// It locks no endpoint, because a shim may report during a DEL. It reads the record under mu, which remove needs too.
// So it stores nothing after the endpoint's deletion.
type ShimReports struct {
	store    recordReader
	reported func(gen endpoint.Generation, offline bool)               // called after each report of a shim, without mu
	counted  func(endpoint.Generation, api.Counters, endpoint.Process) // the same, but under mu

	watching watch.Shims
	mu       sync.Mutex
	of       map[endpoint.Generation]shimReport // nil before the first report
	gone     api.Counters                       // totals of deleted endpoints, so that sums never go down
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

// notify sends a notice to the endpoint's shim, if that waits for news.
func (s *ShimReports) notify(gen endpoint.Generation, notice watch.Notice) {
	s.watching.Notify(gen, notice)
}

// close closes the connections of all shims.
func (s *ShimReports) close() { s.watching.Close() }

// remove forgets the report and the connection of an endpoint. Remove its record first.
func (s *ShimReports) remove(gen endpoint.Generation) {
	s.drop(gen)
	s.watching.Remove(gen)
}

// drop forgets an endpoint's report, but keeps its counters in gone.
func (s *ShimReports) drop(gen endpoint.Generation) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if rep, ok := s.of[gen]; ok {
		s.gone = rep.Counters.Plus(s.gone)
		s.gone.RTTNanoseconds = 0
	}
	delete(s.of, gen)
}

// total returns the sum of all endpoints, with the longest round trip.
func (s *ShimReports) total() api.Counters {
	s.mu.Lock()
	defer s.mu.Unlock()
	sum := s.gone
	longest := int64(0)
	for _, rep := range s.of {
		sum = rep.Counters.Plus(sum)
		longest = max(longest, rep.Counters.RTTNanoseconds)
	}
	sum.RTTNanoseconds = longest
	return sum
}

// stored returns the last report of the endpoint's shim, or zero.
func (s *ShimReports) stored(ep endpoint.Endpoint) api.CountersReply {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.of[ep.Generation].replyFor(ep.Binding)
}

// countersOf returns the last report about an endpoint, or nil.
func (s *ShimReports) countersOf(gen endpoint.Generation) *api.Counters {
	s.mu.Lock()
	defer s.mu.Unlock()
	rep, ok := s.of[gen]
	if !ok {
		return nil
	}
	return &rep.Counters
}

// withUsage replaces the packets and bytes of a report. A shim also counts packets that the host drops later.
func withUsage(c api.Counters, t api.Traffic) api.Counters {
	c.RxPackets = t.SentPackets
	c.RxBytes = t.SentBytes
	c.TxPackets = t.ReceivedPackets
	c.TxBytes = t.ReceivedBytes
	return c
}

// ReportCounters stores the totals from the attached shim.
func (s *ShimReports) ReportCounters(
	_ context.Context, gen endpoint.Generation, req api.CountersReport, peer endpoint.Process,
) error {
	if err := s.reportShim(gen, req, peer); err != nil {
		return err
	}
	s.reported(gen, req.Offline.Cause != "")
	return nil
}

func (s *ShimReports) reportShim(gen endpoint.Generation, req api.CountersReport, peer endpoint.Process) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	ep, err := s.store.Get(gen)
	switch {
	case err != nil:
		return err
	case ep.Binding == nil || ep.Binding.Sandbox != req.Sandbox:
		return api.Errorf(api.StaleGeneration, "endpoint %s: is not bound to the child %s", gen, req.Sandbox)
	}
	if err := checkAttached(ep, peer); err != nil {
		return err
	}
	s.counted(gen, req.Counters, peer)
	req.Counters = withUsage(req.Counters, api.Traffic{})
	if err := s.setLocked(gen, req); err != nil {
		return err
	}
	stored := s.of[gen]
	stored.binding = ep.Binding
	stored.Offline = printableOffline(req.Offline)
	s.of[gen] = stored
	return nil
}

// reportRuntime stores the totals from a runtime of the line protocol, and returns the record.
func (s *ShimReports) reportRuntime(gen endpoint.Generation, report api.CountersReport) (endpoint.Endpoint, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ep, err := s.store.Get(gen)
	if err != nil {
		return ep, err
	}
	if err := checkRuntime(ep, report.Sandbox); err != nil {
		return ep, err
	}
	if ep.DualStack() {
		report.NoIPv6 = "its runtime uses the line protocol, which has no IPv6 address"
	}
	return ep, s.setLocked(gen, report)
}

// printableOffline cuts and cleans a cause, because the child may have chosen its text.
func printableOffline(o api.Offline) api.Offline {
	if o.Cause == "" {
		return api.Offline{}
	}
	return api.Offline{Cause: pump.Printable(o.Cause), Text: pump.Printable(o.Text)}
}

func (s *ShimReports) setLocked(gen endpoint.Generation, report api.CountersReport) error {
	totals := report.Counters
	if below := totals.Below(s.of[gen].Counters); below != "" {
		return api.Errorf(api.FailedPrecondition, "endpoint %s: %s: counters never go down (read them first and add to them)",
			gen, below)
	}
	if s.of == nil {
		s.of = map[endpoint.Generation]shimReport{}
	}
	s.of[gen] = shimReport{CountersReply: api.CountersReply{
		Generation: gen,
		ReportedAt: time.Now(),
		Counters:   totals,
		NoIPv6:     pump.Printable(report.NoIPv6),
	}}
	return nil
}

// last returns the last report of the endpoint's shim with its usage, and asks the shim for a new one.
func (s *ShimReports) last(ep endpoint.Endpoint, traffic api.Traffic) (api.CountersReply, error) {
	gen := ep.Generation
	s.notify(gen, watch.Asked)
	s.mu.Lock()
	defer s.mu.Unlock()
	rep, ok := s.of[gen]
	if !ok {
		return api.CountersReply{}, api.Errorf(api.NotFound,
			"endpoint %s: no shim has reported its counters to this mknetd (a running one does within a few seconds)",
			gen)
	}
	if rep.binding != nil { // a runtime of the line protocol reads its own numbers back
		rep.Counters = withUsage(rep.Counters, traffic)
	}
	return rep.replyFor(ep.Binding), nil
}

// Watch checks that the caller is the endpoint's shim. keep takes its connection.
func (s *ShimReports) Watch(gen endpoint.Generation, peer endpoint.Process) (keep func(*net.UnixConn), err error) {
	check := func() error {
		ep, err := s.store.Get(gen)
		if err != nil {
			return err
		}
		return checkAttached(ep, peer)
	}
	keep = func(conn *net.UnixConn) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if check() != nil {
			_ = conn.Close()
			return
		}
		s.watching.Add(gen, conn)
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
