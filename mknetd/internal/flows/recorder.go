// Package flows records where endpoints connect. Package flowlog keeps the records, and the other packages below
// this one make sense of them.
package flows

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/flows/flowlog"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/metrics"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	spec "mknet/spec/policy"
)

// Recorder has the records of this host while its data path is open. You may use it concurrently.
type Recorder struct {
	Config config.Config
	Store  *records.Store
	// Trouble says why the data path is not open. Set it before the first call.
	Trouble func() error

	log      atomic.Pointer[flowlog.Log]
	datapath atomic.Pointer[datapath.Datapath]
}

// Open makes the log, and lets the enforcer tell it each endpoint's rules.
func (r *Recorder) Open(dp *datapath.Datapath, rulesFrom *enforcer.Enforcer) {
	log := flowlog.New(flowlog.Config{
		Open:        func() (flowlog.Kernel, error) { return dp.OpenRecords() },
		Resume:      dp.HasRecords(),
		SharedNames: dp.SharedNames,
		HasTLSRule:  dp.HasTLSRule,
		File:        r.Config.Flows.File,
		FileBytes:   int64(r.Config.Flows.FileMiB) << 20,
		Existing: func() []endpoint.Generation {
			all := slices.Collect(maps.Keys(r.Store.Damaged()))
			for _, ep := range r.Store.List() {
				all = append(all, ep.Generation)
			}
			return all
		},
	})
	rulesFrom.Record(func(entry enforcer.Endpoint, rules []spec.Rules) (uint32, bool) {
		if !r.isRecorded(entry, rules) {
			log.Unwatch(entry.ID, false)
			return 0, true
		}
		ep, err := r.Store.Get(entry.Generation)
		if err != nil {
			return 0, false
		}
		return log.Watch(&ep, rules)
	})
	r.log.Store(log)
	r.datapath.Store(dp)
}

// Run reads the kernel's records until ctx ends.
func (r *Recorder) Run(ctx context.Context) { r.log.Load().Run(ctx) }

// Close undoes Open.
func (r *Recorder) Close() {
	r.datapath.Store(nil)
	r.log.Swap(nil).Close()
}

// Settle reads the last records of an endpoint. Call it when its eBPF programs are removed.
func (r *Recorder) Settle(id uint64) { r.log.Load().Settle(id) }

// End notes that an endpoint is deleted. Its records stay.
func (r *Recorder) End(id uint64) { r.log.Load().Unwatch(id, true) }

// Expect marks the records of a trace's packet until you call end.
func (r *Recorder) Expect(t flowlog.Trace) (end func()) {
	if log := r.log.Load(); log != nil {
		return log.Expect(t)
	}
	return func() {}
}

func (r *Recorder) isRecorded(ep enforcer.Endpoint, tiers []spec.Rules) bool {
	if r.Config.Flows.Record != config.RecordSandboxes {
		return r.Config.Flows.Record == config.RecordAll
	}
	return ep.Own != "" || slices.ContainsFunc(tiers, func(rules spec.Rules) bool {
		return rules.Reject || rules.Audit || rules.HasDomains()
	})
}

// Log returns the records, or the reason why there are none.
func (r *Recorder) Log() (*flowlog.Log, error) {
	log := r.log.Load()
	switch {
	case r.Config.Flows.Record == config.RecordNone:
		return nil, api.Errorf(api.FailedPrecondition,
			"this node records no flows: remove `flows.record: none` from the configuration and restart mknetd")
	case log == nil:
		return nil, api.Retryablef(api.Unavailable, "flow records need the eBPF data path: %v", r.Trouble())
	}
	return log, nil
}

// Flows returns a page of flow records.
func (r *Recorder) Flows(ctx context.Context, req api.FlowRequest) (api.FlowPage, error) {
	log, err := r.Log()
	if err != nil {
		return api.FlowPage{}, err
	}
	return log.Page(ctx, req, r.Store.List)
}

// Summary counts flow records.
func (r *Recorder) Summary(ctx context.Context, req api.FlowSummaryRequest) (api.FlowSummary, error) {
	log, err := r.Log()
	if err != nil {
		return api.FlowSummary{}, err
	}
	return log.Summary(ctx, req, r.Store.List)
}

// OfEndpoint passes on the records of one endpoint in batches.
func (r *Recorder) OfEndpoint(
	ctx context.Context, gen endpoint.Generation, since time.Time, use func([]api.Flow),
) error {
	log, err := r.Log()
	if err != nil {
		return err
	}
	return log.OfEndpoint(ctx, datapath.Identity(gen), since, use)
}

// Counts has an entry for each recorded endpoint.
func (r *Recorder) Counts() map[endpoint.Generation]*api.FlowCounts {
	if log := r.log.Load(); log != nil {
		return log.Counts()
	}
	return nil
}

// Report adds a problem of the records to the host's health.
func (r *Recorder) Report(h *api.Health) {
	if log := r.log.Load(); log != nil {
		if err := log.Trouble(); err != nil {
			h.Causes = append(h.Causes, api.HealthCause{Code: "flow-records", Message: err.Error()})
		}
	}
}

// Collect exports the number of lost records.
func (r *Recorder) Collect(to metrics.Scrape) {
	if log := r.log.Load(); log != nil {
		to.Send("mknet_flow_records_lost_total", float64(log.Lost()))
	}
}

// Opened lists the addresses that domain names have opened for these endpoints.
func (r *Recorder) Opened(_ context.Context, of []endpoint.Endpoint) (list api.OpenedList, err error) {
	opened, err := learned.Open(datapath.MapsDir(r.Config.PinDir()))
	if errors.Is(err, fs.ErrNotExist) { // no rule has had a name
		return list, nil
	} else if err != nil {
		return list, err
	}
	defer opened.Close()
	owners := map[uint64]*endpoint.Endpoint{}
	for i, ep := range of {
		owners[datapath.Identity(ep.Generation)] = &of[i]
	}
	found, err := opened.List(func(id uint64) bool { return owners[id] != nil })
	for _, a := range found {
		if r.isRevoked(owners[a.Endpoint].Address, a.Name) {
			continue
		}
		list.Addresses = append(list.Addresses, api.Opened{
			Generation: owners[a.Endpoint].Generation,
			Name:       quote.Domain(a.Name),
			Address:    a.Address,
			Private:    a.Private,
			ExpiresAt:  a.Expires,
		})
	}
	return list, err
}

// isRevoked reports whether no rule lists a name any more. Its addresses are closed, but stay stored until they expire.
func (r *Recorder) isRevoked(owner netip.Addr, name string) bool {
	dp := r.datapath.Load()
	if dp == nil {
		return false
	}
	isListed, err := dp.Lists(owner, name)
	return err == nil && !isListed
}
