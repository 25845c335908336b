package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"time"

	"mknet/internal/crash"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/metrics"
	"mknet/spec/endpoint"
)

var reconciled = crash.New("engine.node-reconciled")

// reconcileShared repairs the shared objects, and queues endpoints that need a repair. At
// the start it queues all.
func (e *Engine) reconcileShared(ctx context.Context) (err error) {
	began := time.Now()
	defer func() { e.counts.Audited(began, err) }()
	if err := e.policy.Repair(); err != nil {
		return err
	}
	if err := e.host.RoutePools(ctx); err != nil {
		return err
	}
	_, round := roundPace(e.cfg.AuditInterval, e.store.Count())
	read, err := e.host.ReadIfOlder(round/2, e.policy.DescribeHost)
	if err != nil {
		return err
	}
	e.host.ReconcileIPv6(ctx, e.policy)
	uplink := e.host.Uplink()
	dataPath := e.policy.Datapath() != nil
	all := e.store.List()
	rulesErr := repairSharedRules(ctx, e.host, all, e.counts, e.log)
	if err := e.host.Tolerate(rulesErr, dataPath); err != nil {
		return err
	}
	starting := e.isStarting()
	if starting {
		if err := e.janitor.clearOrphans(ctx, all); err != nil {
			return err
		}
		close(e.cleared)
	}
	if starting || read {
		e.lender.giveBackStrays(ctx)
	}
	if read && !starting {
		e.queueUnrouted(all)
	}
	unread := e.queueEndpoints(ctx, all, uplink, starting)
	e.queueGuests(all)
	gaps := e.host.CloseGaps(ctx, all, dataPath) // before health says that nothing is pending
	e.queue.markChecked(sharedObjects)
	if unread != nil { // only now, because the next try queues no endpoint for the start
		unread = fmt.Errorf("compare the endpoints' rules: %w", unread)
	}
	if err := errors.Join(unread, gaps, e.policy.Retry()); err != nil {
		return err
	}
	reconciled.Here()
	return rulesErr
}

// isStarting returns true until the start has removed all orphans.
func (e *Engine) isStarting() bool {
	select {
	case <-e.cleared:
		return false
	default:
		return true
	}
}

// queueEndpoints queues the endpoints with wrong firewall rules or an old uplink, or all at the start. It does that
// also if it cannot read the rules, and then returns the error.
func (e *Engine) queueEndpoints(
	ctx context.Context, all []endpoint.Endpoint, uplink links.Uplink, starting bool,
) error {
	wrong, removed, err := e.firewall.Audit(ctx, all, e.store.Has)
	noteRepair("children's firewall chains", removed, err, e.counts, e.log)
	for _, ep := range all {
		if starting {
			e.queue.markUnchecked(ep.Generation)
		}
		rulesWrong := ep.State == endpoint.Ready && len(wrong[ep.Generation]) > 0
		if rulesWrong {
			e.wrongRules.Store(ep.Generation, true)
		}
		uplinkChanged := ep.State == endpoint.Ready && !usesUplink(ep, uplink)
		if starting || rulesWrong || uplinkChanged {
			e.queue.Add(ep.Generation)
		}
	}
	return err
}

// sharedRules makes the firewall rules that all endpoints share, and returns the faults that they had.
type sharedRules interface {
	EnsureRules(context.Context, []endpoint.Endpoint) ([]endpoint.Fault, error)
}

// repairSharedRules repairs those rules, and counts and logs their faults.
func repairSharedRules(
	ctx context.Context, rules sharedRules, all []endpoint.Endpoint, counts *metrics.Counts, log *slog.Logger,
) error {
	faults, err := rules.EnsureRules(ctx, all)
	noteRepair("shared firewall rules", faults, err, counts, log)
	return err
}

// noteRepair counts and logs the repair of an object that belongs to no single endpoint, if it had faults.
func noteRepair(object string, faults []endpoint.Fault, err error, counts *metrics.Counts, log *slog.Logger) {
	if len(faults) == 0 {
		return
	}
	counts.Found(metrics.ByAudit, faults)
	counts.Repaired(faults[0].Kind, err)
	log.Warn("repaired", "object", object, "was", faults[0].String(), "faults", len(faults), "err", err)
}

// addRules writes the firewall rules of a new child. They need the shared chains, which another program may have
// removed since the last audit.
func (e *Engine) addRules(ctx context.Context, ep endpoint.Endpoint) error {
	err := e.firewall.Add(ctx, ep)
	if !firewall.Refused(err) {
		return err
	}
	defer e.queue.AddShared() // for the other endpoints
	if repairSharedRules(ctx, e.host, e.store.List(), e.counts, e.log) != nil {
		return err
	}
	return e.firewall.Add(ctx, ep)
}

// Reach gives the firewall the pod ranges of the other nodes in the cluster.
func (e *Engine) Reach(ctx context.Context, others []netip.Prefix) error {
	defer e.queue.AddShared() // for the routing rules
	return e.firewall.SetRemote(ctx, others)
}

func usesUplink(ep endpoint.Endpoint, uplink links.Uplink) bool {
	return ep.Egress == uplink.Name && ep.EgressAddr == uplink.Addr
}

// queueGuests queues the guests that cannot wait for their turn in the round. The kernel
// reports neither every XDP program of a borrowed device, nor the removal of a namespace that
// has a DHCP socket.
func (e *Engine) queueGuests(all []endpoint.Endpoint) {
	if e.cfg.AuditInterval == 0 {
		return
	}
	for _, gen := range e.dhcp.Displaced() {
		e.queue.Add(gen)
	}
	for _, ep := range all {
		if ep.State == endpoint.Ready && ep.Mode.Wiring() == endpoint.ByDevice {
			e.queue.Add(ep.Generation)
		}
	}
}

// queueUnrouted repairs the endpoints that a change of the host has cut off, ahead of their turn.
func (e *Engine) queueUnrouted(all []endpoint.Endpoint) {
	lost, _ := e.links.Unrouted(all) // after an error the next round finds them
	for _, ep := range lost {
		e.queue.addIfReady(ep.Generation)
	}
}
