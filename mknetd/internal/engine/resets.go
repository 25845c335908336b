package engine

import (
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/metrics"
	"mknet/spec/endpoint"
)

const (
	// resetsEvery is how often mknetd looks for a reset of forwarding, such as by `sysctl --system`.
	resetsEvery = 500 * time.Millisecond
	// sampleLinks is the size of the sample. One link is too few, because reconcile may have just repaired it.
	sampleLinks = 3
	// sampleTurns is how long a sample serves. The list of a full host is too large to copy at each turn.
	sampleTurns = 20
	// smallHost is the number of endpoints up to which each turn takes a new sample.
	smallHost = 32
)

// forwardingRepair turns forwarding of one family on again, for all endpoints at once. It locks no endpoint, and does
// not wait in the queue, where a full host's checks take many seconds. Only one goroutine may use it.
type forwardingRepair struct {
	family endpoint.Family
	due    wakeup.Signal // ends a rest
	log    *slog.Logger
	store  recordReader
	counts *metrics.Counts
	queue  interface{ AddShared() }
	host   interface {
		sharedRules
		HasIPv6() bool
		AllUplinks(endpoint.Family) []string
	}
	links interface {
		ForwardAgain(endpoint.Family, endpoint.Endpoint) error
	}

	sample  []string // host links
	turn    int
	retryAt time.Time
}

// run looks for a reset until ctx ends.
func (r *forwardingRepair) run(ctx context.Context) {
	r.store.Notify(r.due)
	var reports sync.WaitGroup
	defer reports.Wait()
	reports.Go(func() { links.NotifyForwarding(ctx, r.family, r.due) })
	for r.due.Tick(ctx, resetsEvery) {
		r.check(ctx)
		if r.mustPoll() {
			r.due.Send()
		}
	}
}

// mustPoll returns false if the next check can wait for a report. The kernel reports no reset of IPv6's
// force_forwarding, and the samples need many turns to reach all endpoints.
func (r *forwardingRepair) mustPoll() bool {
	if r.family == endpoint.IPv6 {
		return r.host.HasIPv6()
	}
	return r.store.Count() > 0 || slices.ContainsFunc(r.host.AllUplinks(r.family), r.isOff)
}

// check restores forwarding if it is off for an uplink, or for a link of the sample.
func (r *forwardingRepair) check(ctx context.Context) {
	familyIsOff := r.family == endpoint.IPv6 && !r.host.HasIPv6()
	if familyIsOff || time.Now().Before(r.retryAt) {
		return
	}
	r.turn++
	if r.turn%sampleTurns == 0 || r.store.Count() <= smallHost {
		ready := r.ready()
		r.sample = r.sample[:0]
		for _, i := range rand.Perm(len(ready))[:min(len(ready), sampleLinks)] {
			r.sample = append(r.sample, ready[i].HostLink)
		}
	}
	if !slices.ContainsFunc(slices.Concat(r.sample, r.host.AllUplinks(r.family)), r.isOff) {
		return
	}
	if err := r.restore(ctx); err != nil && ctx.Err() == nil {
		r.log.Warn("cannot turn forwarding on again", "family", r.family.String(), "err", err)
		r.retryAt = time.Now().Add(maxRetry)
	}
}

func (r *forwardingRepair) isOff(link string) bool { return links.ForwardingOff(r.family, link) }

// ready returns the READY endpoints that have the family.
func (r *forwardingRepair) ready() []endpoint.Endpoint {
	return slices.DeleteFunc(r.store.List(), func(ep endpoint.Endpoint) bool {
		return ep.State != endpoint.Ready || ep.IP(r.family).IsZero()
	})
}

func (r *forwardingRepair) restore(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, deleteBudget)
	defer cancel()
	var faults []endpoint.Fault
	noteFault := func(link string) {
		faults = append(faults, endpoint.Fault{
			Kind:    links.KindSysctl,
			Object:  links.ForwardingSysctl(r.family, link),
			Where:   endpoint.InHost,
			Reason:  endpoint.Differs,
			Problem: "is 0",
		})
	}
	var err error
	uplinks := r.host.AllUplinks(r.family)
	if i := slices.IndexFunc(uplinks, r.isOff); i >= 0 {
		noteFault(uplinks[i])
		err = repairSharedRules(ctx, r.host, r.store.List(), r.counts, r.log) // an uplink forwards only behind them
		defer r.queue.AddShared()                                             // it closes the gaps of those rules
	}
	for _, ep := range r.ready() {
		if r.isOff(ep.HostLink) {
			noteFault(ep.HostLink)
			err = cmp.Or(err, r.links.ForwardAgain(r.family, ep))
		}
	}
	if len(faults) > 0 {
		r.counts.Found(metrics.ByAudit, faults)
		r.counts.Repaired(links.KindSysctl, err)
		r.log.Warn("repaired",
			"object", r.family.String()+" forwarding", "was", faults[0].String(), "faults", len(faults), "err", err)
	}
	return err
}
