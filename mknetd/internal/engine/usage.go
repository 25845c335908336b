package engine

import (
	"context"
	"errors"
	"log/slog"
	"os"

	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Usage returns the totals of an endpoint, or the final ones if it is deleted.
func (e *Engine) Usage(ctx context.Context, sel api.Selector) (traffic api.Traffic, _ error) {
	ep, err := e.Find(sel)
	if err == nil {
		traffic, err = e.usage.Read(ctx, ep)
	}
	if errors.Is(err, os.ErrNotExist) {
		return traffic, api.Retryablef(api.Unavailable,
			"endpoint %s: the eBPF data path is not open", ep.Generation)
	}
	if api.CodeOf(err) == api.NotFound {
		if bill, found := e.store.Bills().Find(sel); found {
			return bill.Traffic, nil
		}
	}
	return traffic, err
}

// finalTotals returns the totals of a deleted endpoint, or nil if they are unknown.
func (e *Engine) finalTotals(gen endpoint.Generation) *api.Traffic {
	if bill, found := e.store.Bills().Find(api.Selector{Generation: gen}); found {
		return &bill.Traffic
	}
	return nil
}

// Counters returns the last report of the endpoint's shim, with the packets and bytes of its usage. For a pod it
// returns the counters of its eBPF programs.
func (e *Engine) Counters(ctx context.Context, gen endpoint.Generation) (api.CountersReply, error) {
	ep, err := e.store.Get(gen)
	if err != nil {
		return api.CountersReply{}, err
	}
	if !ep.Mode.HasShim() {
		return e.policy.PathCounters(ep)
	}
	traffic, err := e.usage.Read(ctx, ep)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return api.CountersReply{}, err
	}
	return e.reports.last(ep, traffic)
}

// logDeleted logs the end of an endpoint that has no record any more, with its final totals.
func (e *Engine) logDeleted(ep endpoint.Endpoint) {
	e.usage.Bill(ep) // an endpoint with a damaged or lost record has no bill yet
	traffic, err := e.usage.End(ep.Generation)
	ep.State = endpoint.Deleting // after a failed ADD, ep still has the old state
	logEvent(e.log, "deleted", ep, endpoint.Process{}, usageAttrs(ep, traffic, err)...)
}

// LogReleased logs the end of the endpoints of earlier boots, with the totals that were saved last. Call it before
// an engine starts, because that replaces them.
func LogReleased(log *slog.Logger, stateDir string, released []endpoint.Endpoint) {
	if len(released) == 0 {
		return
	}
	saved, err := records.ReadUsage(stateDir)
	for _, ep := range released {
		attrs := []slog.Attr{slog.String("why", "reboot")}
		traffic, found := saved.Totals[ep.Generation]
		if found {
			attrs = append(attrs, slog.Time("savedAt", saved.SavedAt))
		}
		ep.State = endpoint.Deleting
		logEvent(log, "deleted", ep, endpoint.Process{}, append(attrs, usageAttrs(ep, traffic, err)...)...)
	}
}

// usageAttrs returns the names that logEvent lacks, and the totals. After an error, it has that in their place.
func usageAttrs(ep endpoint.Endpoint, traffic api.Traffic, err error) (attrs []slog.Attr) {
	if ep.Pod.UID != "" {
		attrs = append(attrs, slog.String("podUid", ep.Pod.UID))
	}
	if ep.Binding != nil {
		attrs = append(attrs, slog.String("sandbox", ep.Binding.Sandbox.String()))
	}
	if err != nil {
		return append(attrs, slog.Any("err", err))
	}
	return append(attrs,
		slog.Uint64("sentPackets", traffic.SentPackets),
		slog.Uint64("sentBytes", traffic.SentBytes),
		slog.Uint64("receivedPackets", traffic.ReceivedPackets),
		slog.Uint64("receivedBytes", traffic.ReceivedBytes),
		slog.Uint64("drops", traffic.Drops))
}

// logOrphanedUsage logs the totals of endpoints that have lost their record without a line, as in a crash. Call it
// while no DEL runs.
func (e *Engine) logOrphanedUsage() {
	orphans, err := e.usage.Orphans()
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		e.log.Warn("cannot list the usage of deleted endpoints", "err", err)
	}
	for _, gen := range orphans {
		e.logDeleted(endpoint.Endpoint{Generation: gen})
	}
}
