package engine

import (
	"context"
	"sync"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

// shimCounters has the last report of each shim. It is only in memory, because shims
// report their totals to the next mknetd too.
type shimCounters struct {
	mu   sync.Mutex
	of   map[endpoint.Generation]api.CountersReply // nil before the first report
	gone api.Counters                              // totals of deleted endpoints, so that sums never go down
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
	e.shimCounters.mu.Lock()
	defer e.shimCounters.mu.Unlock()
	rep, ok := e.shimCounters.of[gen]
	if !ok {
		return rep, api.Errorf(api.NotFound, "endpoint %s: no shim has reported its counters to this mknetd (a running one does every few seconds)", gen)
	}
	return rep, nil
}

// ReportCounters stores the totals from the attached shim. It does not lock the
// endpoint, because a shim may report during a DEL.
func (e *Engine) ReportCounters(_ context.Context, gen endpoint.Generation, req api.CountersReport, peer endpoint.Process) error {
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
	case ep.Binding.Shim == nil || !same(*ep.Binding.Shim, peer):
		return api.Errorf(api.StaleGeneration, "endpoint %s: %s is not the shim that attached last", gen, processName(peer))
	}
	return e.shimCounters.setLocked(gen, req)
}

func (f *shimCounters) setLocked(gen endpoint.Generation, report api.CountersReport) error {
	totals := report.Counters
	if below := totals.Below(f.of[gen].Counters); below != "" {
		return api.Errorf(api.FailedPrecondition, "endpoint %s: %s: counters never go down (read them first and add to them)", gen, below)
	}
	if f.of == nil {
		f.of = map[endpoint.Generation]api.CountersReply{}
	}
	f.of[gen] = api.CountersReply{Generation: gen, ReportedAt: time.Now(), Counters: totals, NoIPv6: pump.Printable(report.NoIPv6)}
	return nil
}
