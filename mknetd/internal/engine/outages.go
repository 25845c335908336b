package engine

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"mknet/internal/linux/process"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

const (
	// outageGrace is how long a child may be offline before that counts. A supervisor restarts a shim in seconds.
	outageGrace = 15 * time.Second
	// bootGrace is that time for a child that has never connected, from its BIND.
	bootGrace = time.Minute
	// steadyTime is how long a new session must last to end an outage. So a shim that connects only briefly counts.
	steadyTime = 5 * time.Second
	// exitDelay lets a process end. The kernel closes its TUN before that.
	exitDelay = time.Second
)

// outages knows the bound children that stay without a network, for the log, the metrics and CHECK. It has no loop:
// the reports of shims and of the kernel call it, and so does each reconcile.
type outages struct {
	log   *slog.Logger
	store interface {
		Get(endpoint.Generation) (endpoint.Endpoint, error)
	}
	probe func(context.Context, endpoint.Endpoint) childLink

	updating keyedLocks[endpoint.Generation]
	of       sync.Map // an outage by generation
}

// outage lasts from the first fault until the child is online. A shim that fails again and again makes only one.
type outage struct {
	sandbox   endpoint.Sandbox
	last      childLink // the last one with a fault
	state     linkState
	since     time.Time // of state
	session   uint64    // the last new one
	sessionAt time.Time
	begun     time.Time
	countsAt  time.Time
	counts    bool // it is in the log and the gauge
}

func (o *outages) get(gen endpoint.Generation) (outage, bool) {
	stored, _ := o.of.Load(gen)
	found, ok := stored.(outage)
	return found, ok
}

func (o *outages) has(gen endpoint.Generation) bool {
	_, ok := o.get(gen)
	return ok
}

// onReport returns the function for each report of a shim. It costs a healthy child nothing.
func (o *outages) onReport(ctx context.Context) func(endpoint.Generation, bool) {
	return func(gen endpoint.Generation, offline bool) {
		if offline || o.has(gen) {
			o.update(ctx, gen)
		}
	}
}

// audit finds what no report tells, such as a paused shim. For a healthy child it reads one file.
func (o *outages) audit(ctx context.Context, ep endpoint.Endpoint, atStart bool) {
	carrier := ep.Binding.Carrier()
	if atStart || o.has(ep.Generation) || carrier == nil || !process.Runs(*carrier) {
		o.update(ctx, ep.Generation)
	}
}

func (o *outages) updateAfter(ctx context.Context, gen endpoint.Generation, wait time.Duration) {
	time.AfterFunc(wait, func() { o.update(ctx, gen) })
}

// update begins, announces or ends the outage of an endpoint. It may call itself later, until ctx ends.
func (o *outages) update(ctx context.Context, gen endpoint.Generation) {
	unlock, err := o.updating.lock(ctx, gen)
	if err != nil {
		return
	}
	defer unlock()
	ep, err := o.store.Get(gen)
	if err != nil || ctx.Err() != nil || !isBoundChild(ep) {
		o.of.Delete(gen)
		return
	}
	link := o.probe(ctx, ep)
	now, known := o.get(gen)
	switch {
	case !known && link.state == linkUp:
		return
	case !known, !now.counts && now.sandbox != ep.Binding.Sandbox:
		now = newOutage(ep, link)
		o.updateAfter(ctx, gen, time.Until(now.countsAt))
	}
	if now.state != link.state {
		now.state = link.state
		now.since = time.Now()
		o.updateAfter(ctx, gen, outageGrace)
	}
	if link.state == linkUp && link.sessions > max(now.last.sessions, now.session) {
		now.session = link.sessions
		now.sessionAt = time.Now()
		o.updateAfter(ctx, gen, steadyTime)
	}
	if link.state != linkUp {
		now.last = link
	}
	switch {
	case now.endsWith(link), link.state == linkUp && ep.Binding.Runtime != nil: // such a runtime reports its state
		o.of.Delete(gen)
		if now.counts {
			lasted := now.since.Sub(now.begun).Round(time.Second)
			logEvent(o.log, "online", ep, endpoint.Process{}, slog.String("after", lasted.String()))
		}
		return
	case !now.counts && now.isDue():
		now.counts = true
		logEventAt(slog.LevelWarn, o.log, "offline", ep, endpoint.Process{},
			slog.String("cause", link.state.cause()), slog.String("why", link.why))
	}
	o.of.Store(gen, now)
}

// isBoundChild reports whether a shim must carry the endpoint's packets.
func isBoundChild(ep endpoint.Endpoint) bool {
	return ep.State == endpoint.Ready && ep.Binding != nil && ep.DeleteRequested == nil
}

func newOutage(ep endpoint.Endpoint, link childLink) outage {
	grace := outageGrace
	if link.sessions == 0 {
		sinceBind := max(0, time.Since(ep.Binding.BoundAt)) // the clock may have been set back
		grace = max(grace, bootGrace-sinceBind)
	}
	return outage{sandbox: ep.Binding.Sandbox, begun: time.Now(), countsAt: time.Now().Add(grace)}
}

// endsWith reports whether the child is online again. A new shim has no fault before its first dial has failed, so
// only a steady new session or the time proves that.
func (o outage) endsWith(link childLink) bool {
	steady := link.sessions > o.last.sessions && time.Since(o.sessionAt) >= steadyTime
	return link.state == linkUp && (steady || o.stays(linkUp))
}

func (o outage) stays(state linkState) bool {
	return o.state == state && time.Since(o.since) >= outageGrace
}

func (o outage) isDue() bool {
	return o.stays(shimDead) || (o.state != linkUp && !time.Now().Before(o.countsAt))
}

// cause returns the label under which an endpoint counts as offline, or an empty text.
func (o *outages) cause(ep endpoint.Endpoint) string {
	if now, _ := o.get(ep.Generation); now.counts && isBoundChild(ep) {
		return now.last.state.cause()
	}
	return ""
}

// deadShim returns the fault of a shim that has stayed dead for longer than a restart takes, or dies again.
func (o *outages) deadShim(ctx context.Context, ep endpoint.Endpoint) []endpoint.Fault {
	o.update(ctx, ep.Generation)
	now, _ := o.get(ep.Generation)
	restartsInVain := now.counts && now.state == shimDead
	if !now.stays(shimDead) && !restartsInVain {
		return nil
	}
	return []endpoint.Fault{{
		Kind:    "shim",
		Object:  "of " + records.Name(ep),
		Where:   endpoint.InHost,
		Reason:  endpoint.ShimDead,
		Problem: now.last.why,
		Inspect: "mknetd endpoints " + ep.Generation.Short(),
	}}
}
