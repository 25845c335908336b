package claims

import (
	"context"
	"log/slog"
	"maps"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"

	"mknet/mknetd/internal/optional/cluster/compiler"
	"mknet/spec/endpoint"
)

const reconcileEvery = time.Second

// SetNode takes this node's own Node.
func (l *Ledger) SetNode(node *corev1.Node) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.annotated = compiler.LossesOf(node)
	for loss, c := range l.claimsLocked {
		if !l.annotated[loss] {
			c.published = time.Time{}
		}
	}
}

// Run ends claims, and lets publish write the lost ones into the Node, until ctx ends. Call it when
// all pods are known.
func (l *Ledger) Run(ctx context.Context, publish func(context.Context, compiler.Losses) error, log *slog.Logger) {
	l.adoptLosses()
	close(l.listed)
	for failed := false; ctx.Err() == nil; {
		losses, differs := l.reconcile()
		if differs || failed { // a call that failed may have changed the Node all the same
			err := publish(ctx, losses)
			if err == nil {
				l.notePublished(losses)
			} else if !failed && ctx.Err() == nil {
				log.Error("cannot tell other nodes which pods have lost their addresses, trying again", "err", err)
			}
			failed = err != nil
		}
		select {
		case <-l.changed:
		case <-time.After(reconcileEvery):
		case <-ctx.Done():
		}
	}
}

// adoptLosses continues the list of the last run, because other endpoints may have its addresses.
func (l *Ledger) adoptLosses() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for loss := range l.annotated {
		if l.pods[loss.Pod] == nil {
			l.pods[loss.Pod] = &claimant{ended: true, settled: time.Now()}
		}
		l.pods[loss.Pod].add(loss.Address).lost = true
	}
}

// reconcile returns the losses that the Node must list, and whether it needs a change for that.
func (l *Ledger) reconcile() (losses compiler.Losses, differs bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	holders := map[netip.Addr]endpoint.Pod{}
	for _, ep := range l.endpoints() { // with the lock, so that no Release comes between
		if ep.State == endpoint.Deleting {
			continue
		}
		for _, a := range occupied(ep) {
			holders[a] = ep.Pod
		}
	}
	for uid, p := range l.pods {
		if !p.ended {
			p.compareWith(holders)
		} else if seenByAll(p.settled) {
			delete(l.pods, uid)
		}
	}
	losses = compiler.Losses{}
	for loss, c := range l.claimsLocked {
		if c.lost {
			losses[loss] = true
			differs = differs || c.published.IsZero()
		}
	}
	return losses, differs || !maps.Equal(losses, l.annotated)
}

func (l *Ledger) notePublished(losses compiler.Losses) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.annotated = losses
	for loss, c := range l.claimsLocked {
		if losses[loss] && c.lost && c.published.IsZero() {
			c.published = time.Now()
		}
	}
}

// claimsLocked yields each claim with the entry that it would have in the Node.
func (l *Ledger) claimsLocked(yield func(compiler.Loss, *claim) bool) {
	for uid, p := range l.pods {
		for _, c := range p.claims {
			if !yield(compiler.Loss{Pod: uid, Address: c.address}, c) {
				return
			}
		}
	}
}
