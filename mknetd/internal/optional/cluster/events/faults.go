package events

import (
	"context"
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/optional/cluster/compiler"
)

const (
	faultsEvery = 2 * time.Second
	// faultsAtOnce keeps the calls below the client's rate limit, which the watches share.
	faultsAtOnce = 4
	// faultRenewal is half of the API server's default --event-ttl.
	faultRenewal = 30 * time.Minute
	// resolverPatience is enough for systemd or kubelet to start another resolver.
	resolverPatience = 10 * time.Second
)

// Findings are the present faults and notices of a node.
type Findings struct {
	Faults  map[compiler.Fault]bool
	Notices map[compiler.Notice]corev1.ObjectReference

	ResolverIsGone  bool
	WithoutResolver []compiler.Fault // these count if it stays gone
}

type faultReporter struct {
	*Writer
	renewAt map[compiler.Fault]time.Time
	told    map[compiler.Notice]bool
}

// ReportFaults gives each fault and notice an Event until ctx ends.
func (w *Writer) ReportFaults(ctx context.Context, find func() Findings) {
	r := faultReporter{Writer: w, renewAt: map[compiler.Fault]time.Time{}, told: map[compiler.Notice]bool{}}
	var resolverGone time.Duration // counted in turns, because a slow write hides what happens meanwhile
	for ctx.Err() == nil {
		found := find()
		resolverGone += faultsEvery
		if !found.ResolverIsGone {
			resolverGone = 0
		}
		if resolverGone > resolverPatience {
			for _, f := range found.WithoutResolver {
				found.Faults[f] = true
			}
		}
		r.turn(ctx, found)
		wakeup.Sleep(ctx, faultsEvery)
	}
}

func (r *faultReporter) turn(ctx context.Context, found Findings) {
	maps.DeleteFunc(r.renewAt, func(old compiler.Fault, _ time.Time) bool { return !found.Faults[old] })
	maps.DeleteFunc(r.told, func(old compiler.Notice, _ bool) bool {
		_, present := found.Notices[old]
		return !present
	})
	served := map[string]int{}
	for range faultsAtOnce {
		f, due := r.nextFault(found.Faults, served)
		if !due {
			r.writeOneNotice(ctx, found.Notices)
			return
		}
		served[f.Object.Namespace]++
		r.writeFault(ctx, f)
	}
}

// nextFault prefers the namespace with the fewest writes in this turn, so that none can delay the others.
func (r *faultReporter) nextFault(all map[compiler.Fault]bool, served map[string]int) (next compiler.Fault, due bool) {
	now := time.Now()
	for f := range all {
		better := !due || served[f.Object.Namespace] < served[next.Object.Namespace]
		if better && !now.Before(r.renewAt[f]) && r.backoff.allows(f.Object, urgent) {
			next = f
			due = true
		}
	}
	return next, due
}

func (r *faultReporter) writeFault(ctx context.Context, f compiler.Fault) {
	period := time.Now().Truncate(faultRenewal).Unix()
	event := r.newEvent(f.Object, "NotEnforced", f.Message, f.Object.UID, f.Message, period)
	result := r.write(ctx, event, false)
	switch result {
	case written, refused:
		r.renewAt[f] = time.Now().Add(faultRenewal)
	case lost:
		r.renewAt[f] = time.Now().Add(refillEvery)
	case unanswered: // it stays due
	}
}

func (r *faultReporter) writeOneNotice(ctx context.Context, all map[compiler.Notice]corev1.ObjectReference) {
	for notice, pod := range all {
		if r.told[notice] || !r.backoff.allows(pod, news) {
			continue
		}
		event := r.newEvent(pod, "OpensOtherSites", notice.Message, notice)
		event.Type = corev1.EventTypeNormal
		result := r.write(ctx, event, false)
		r.told[notice] = result != unanswered
		return
	}
}
