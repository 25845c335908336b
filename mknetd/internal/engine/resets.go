package engine

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"time"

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

// followResets turns forwarding on again for all endpoints at once. It does not use the queue,
// where a full host's checks take many seconds.
func (e watcher) followResets(f endpoint.Family) {
	var sample []string
	var turn int
	var retryAt time.Time
	off := func(link string) bool { return links.ForwardingOff(f, link) }
	e.every(resetsEvery, func() {
		familyIsOff := f == endpoint.IPv6 && !e.host.HasIPv6()
		if familyIsOff || time.Now().Before(retryAt) {
			return
		}
		turn++
		if turn%sampleTurns == 0 || e.store.Count() <= smallHost {
			ready := e.readyIn(f)
			sample = sample[:0]
			for _, i := range rand.Perm(len(ready))[:min(len(ready), sampleLinks)] {
				sample = append(sample, ready[i].HostLink)
			}
		}
		if !slices.ContainsFunc(slices.Concat(sample, e.host.AllUplinks(f)), off) {
			return
		}
		if err := e.restoreForwarding(f); err != nil && e.ctx.Err() == nil {
			e.log.Warn("cannot turn forwarding on again", "family", f.String(), "err", err)
			retryAt = time.Now().Add(maxRetry)
		}
	})
}

// readyIn returns the READY endpoints that have the family.
func (e watcher) readyIn(f endpoint.Family) []endpoint.Endpoint {
	return slices.DeleteFunc(e.store.List(), func(ep endpoint.Endpoint) bool {
		return ep.State != endpoint.Ready || ep.IP(f).IsZero()
	})
}

func (e watcher) restoreForwarding(f endpoint.Family) error {
	ctx, cancel := context.WithTimeout(e.ctx, deleteBudget)
	defer cancel()
	var faults []endpoint.Fault
	off := func(link string) bool { return links.ForwardingOff(f, link) }
	noteFault := func(link string) {
		faults = append(faults, endpoint.Fault{
			Kind:    links.KindSysctl,
			Object:  links.ForwardingSysctl(f, link),
			Where:   endpoint.InHost,
			Problem: "is 0",
		})
	}
	var err error
	uplinks := e.host.AllUplinks(f)
	if i := slices.IndexFunc(uplinks, off); i >= 0 {
		noteFault(uplinks[i])
		err = e.shared.repairSharedRules(ctx, e.store.List()) // an uplink forwards only behind them
		defer e.queue.AddShared()                             // it closes the gaps of those rules
	}
	for _, ep := range e.readyIn(f) {
		if off(ep.HostLink) {
			noteFault(ep.HostLink)
			err = cmp.Or(err, e.links.ForwardAgain(f, ep))
		}
	}
	if len(faults) > 0 {
		e.counts.Found(metrics.ByAudit, faults)
		e.counts.Repaired(links.KindSysctl, err)
		e.log.Warn("repaired",
			"object", f.String()+" forwarding", "was", faults[0].String(), "faults", len(faults), "err", err)
	}
	return err
}
