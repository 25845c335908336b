package engine

import (
	"context"
	"fmt"
	"net/netip"
	"time"

	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/metrics"
	"mknet/spec/crash"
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
	_, round := e.auditPace(e.store.Count())
	read, err := e.host.ReadIfOlder(round/2, e.policy.DescribeHost)
	if err != nil {
		return err
	}
	e.host.ReconcileIPv6(ctx, e.policy)
	egress, dataPath := e.host.Egress(), e.policy.Datapath() != nil
	all := e.store.List()
	err = e.repairSharedRules(ctx, all)
	if err := e.host.Tolerate(err, dataPath); err != nil {
		return err
	}
	unrepaired := err
	starting := false
	select {
	case <-e.cleared:
	default:
		starting = true
		if err := e.clearOrphans(ctx, all); err != nil {
			return err
		}
		close(e.cleared)
	}
	if starting || read {
		e.giveBackStrays(ctx)
	}
	if read && !starting {
		e.queueUnrouted(all)
	}
	wrong, unread := e.firewall.Check(ctx, all...)
	for _, ep := range all {
		if starting {
			e.unchecked.Store(ep.Generation, true)
		}
		rulesWrong := ep.State == endpoint.Ready && len(wrong[ep.Generation]) > 0
		if rulesWrong {
			e.wrongRules.Store(ep.Generation, true)
		}
		if starting || rulesWrong || ep.State == endpoint.Ready && !leavesBy(ep, egress) {
			e.queue.Add(ep.Generation)
		}
	}
	e.auditGuests(all)
	gaps := e.host.CloseGaps(ctx, all, dataPath) // before health says that nothing is pending
	e.unchecked.Delete(sharedObjects)
	if unread != nil { // only now, because the next try queues no endpoint for the start
		return fmt.Errorf("read the endpoints' rules: %w", unread)
	}
	if gaps != nil {
		return gaps
	}
	if err := e.policy.Retry(); err != nil {
		return err
	}
	reconciled.Here()
	return unrepaired
}

func (e *Engine) repairSharedRules(ctx context.Context, all []endpoint.Endpoint) error {
	faults, err := e.host.EnsureRules(ctx, all)
	if len(faults) > 0 {
		e.counts.Found(metrics.ByAudit, faults)
		e.counts.Repaired(faults[0].Kind, err)
		e.log.Warn("repaired", "object", "shared firewall rules", "was", faults[0].String(), "faults", len(faults), "err", err)
	}
	return err
}

// Reach tells the node the pod ranges of the other nodes in its cluster.
func (e *Engine) Reach(ctx context.Context, others []netip.Prefix) error {
	defer e.queue.AddShared() // for the routing rules
	return e.firewall.SetRemote(ctx, others)
}

func leavesBy(ep endpoint.Endpoint, egress links.Egress) bool {
	return ep.Egress == egress.Name && ep.EgressAddr == egress.Addr
}
