package engine

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"k8s.io/client-go/util/workqueue"

	"mknet/mknetd/internal/records"
	"mknet/mknetd/internal/trace"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

const (
	// A loss counts if it repeats this often, and for this long. A repair takes less time.
	lossesInRow = 4
	lossGrace   = 3 * time.Second
	probePause  = time.Second
	// outagePause is the pause between two probes during an outage.
	outagePause = 3 * time.Second
	// explanationLife is how long a loss in the same step keeps its explanation, which is costly.
	explanationLife = 2 * time.Minute
)

// Prober sends the probe of one endpoint. Package trace has it.
type Prober interface {
	Probe(ctx context.Context, ep endpoint.Endpoint, last *trace.Loss) (*trace.Loss, error)
	Explain(ctx context.Context, loss *trace.Loss) (*trace.Loss, error)
	SkipsNAT(ctx context.Context) (*trace.Loss, error)
}

// prober probes one endpoint at a time, and records a lasting loss as a reason in Degraded. It starts repairs, but
// never closes an endpoint.
type prober struct {
	Prober
	log         *slog.Logger
	due         workqueue.TypedDelayingInterface[endpoint.Generation]
	repairs     *Queue
	attachments *keyedLocks[endpoint.Attachment]
	store       interface {
		Get(endpoint.Generation) (endpoint.Endpoint, error)
		Update(endpoint.Generation, func(*endpoint.Endpoint)) (endpoint.Endpoint, error)
	}
	host interface {
		RulesBeforeNAT() string
		RaiseNAT(context.Context, endpoint.Family) (bool, error)
	}

	failing   map[endpoint.Generation]failure
	beforeNAT string // the rules at the last call of restoreNAT
}

// failure is the state of an endpoint whose last probe has failed.
type failure struct {
	count       int
	since       time.Time
	last        *trace.Loss // of Probe
	loss        api.Loss    // with its explanation
	explainedAt time.Time
}

// run probes the endpoints that are due, until ctx ends.
func (p *prober) run(ctx context.Context) {
	context.AfterFunc(ctx, p.due.ShutDown)
	for {
		gen, closed := p.due.Get()
		if closed || ctx.Err() != nil {
			return
		}
		if err := p.probe(ctx, gen); err != nil && ctx.Err() == nil {
			if errors.Is(err, trace.ErrNoLink) {
				p.repairs.Add(gen)
			} else {
				p.log.Warn("cannot probe the endpoint", "generation", gen.String(), "err", err)
			}
		}
		p.due.Done(gen)
	}
}

func (p *prober) probe(ctx context.Context, gen endpoint.Generation) error {
	ep, err := p.store.Get(gen)
	if err != nil || !trace.Probeable(ep) || p.repairs.isUnchecked(gen) || p.repairs.isUnchecked(sharedObjects) {
		delete(p.failing, gen)
		return unlessNotFound(err)
	}
	if rules := p.host.RulesBeforeNAT(); rules != p.beforeNAT {
		p.beforeNAT = rules
		p.restoreNAT(ctx)
	}
	loss, err := p.Probe(ctx, ep, p.failing[gen].last)
	if err != nil {
		delete(p.failing, gen)
		return err
	}
	if loss == nil {
		delete(p.failing, gen)
		return p.record(ep, api.Loss{})
	}
	now := p.failing[gen]
	now.last = loss
	now.count++
	if now.count == 1 {
		now.since = time.Now()
		p.repairs.AddShared()
		p.repairs.Add(gen)
	}
	p.failing[gen] = now
	if now.count < lossesInRow || time.Since(now.since) < lossGrace {
		p.due.AddAfter(gen, probePause)
		return nil
	}
	p.due.AddAfter(gen, outagePause)
	if loss.Step != now.loss.Step || time.Since(now.explainedAt) > explanationLife {
		if loss.Step == api.StepNAT { // a rule in a chain below those may have changed
			p.restoreNAT(ctx)
		}
		loss, err = p.Explain(ctx, loss)
		if err != nil {
			return err
		}
		if loss == nil {
			delete(p.failing, gen)
			return p.record(ep, api.Loss{})
		}
		now.loss = loss.Loss
		now.explainedAt = time.Now()
		p.failing[gen] = now
	}
	return p.record(ep, now.loss)
}

// restoreNAT moves mknet's jump up while foreign rules keep the packets of a pool from NAT. It passes one rule at a
// time, so earlier exemptions from NAT stay in force.
func (p *prober) restoreNAT(ctx context.Context) {
	for moved := true; moved; {
		loss, err := p.SkipsNAT(ctx)
		if loss == nil && err == nil {
			return
		}
		if err == nil {
			moved, err = p.host.RaiseNAT(ctx, *loss.SkipsNAT)
		}
		if err != nil {
			p.log.Warn("cannot check the place of the jump to MKNET-POST", "err", err)
			return
		}
		if moved {
			p.log.Warn("repaired", "object", "the place of the jump to MKNET-POST", "was", loss.Why)
			p.repairs.AddShared() // it ends the flows that have begun without NAT
		}
	}
}

// record writes an outage into the record, or ends it. It skips a locked endpoint until its next probe.
func (p *prober) record(ep endpoint.Endpoint, loss api.Loss) error {
	var next endpoint.Endpoint
	if loss.Step != "" && !loss.Denied {
		next.SetOutage(string(loss.Step), loss.Why)
	}
	if slices.Equal(next.Degraded, ep.Degraded) {
		return nil
	}
	unlock, held := p.attachments.tryLock(ep.Attachment)
	if held != nil {
		return nil
	}
	defer unlock()
	ep, err := p.store.Get(ep.Generation)
	if err != nil || !trace.Probeable(ep) {
		return unlessNotFound(err)
	}
	if len(next.Degraded) > 0 {
		p.log.Warn("the probe of an endpoint fails", "generation", ep.Generation.String(), "step", loss.Step,
			"why", loss.Why, "inspect", loss.Inspect, "name", records.Name(ep))
	} else {
		logEvent(p.log, "healthy", ep, endpoint.Process{})
	}
	_, err = p.store.Update(ep.Generation, func(ep *endpoint.Endpoint) {
		ep.Degraded, ep.DegradedCauses = next.Degraded, next.DegradedCauses
	})
	return err
}
