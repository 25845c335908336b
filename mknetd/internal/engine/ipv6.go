package engine

import (
	"context"
	"slices"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// ensureIPv6 turns IPv6 on for the node. Call it before a dual-stack endpoint gets a record.
// Forwarding comes last, so that no packet passes before each layer is there.
func (e *Engine) ensureIPv6(ctx context.Context) error {
	if e.host.HasIPv6() {
		return nil
	}
	err := e.host.PrepareIPv6(ctx)
	if err == nil {
		err = e.policy.EnableIPv6()
	}
	// On a busy host the verifier can outlast the ADD. Finish anyway, so that the next one succeeds.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), rollbackBudget)
	defer cancel()
	if err == nil {
		err = e.host.EnableIPv6(ctx)
	}
	if err == nil {
		err = e.policy.DescribeHost() // with the egress for IPv6
	}
	if err != nil {
		return api.Retryablef(api.Unavailable, "turn on IPv6: %v (see `mknetd doctor`)", err)
	}
	e.host.NoteIPv6(nil)
	return nil
}

// needsIPv6 returns true if a key or a record has IPv6.
func (e *Engine) needsIPv6() bool {
	return e.cfg.ChildPool6.IsValid() ||
		slices.ContainsFunc(e.cfg.PodPools, func(p endpoint.Pool) bool { return p.Prefix6.IsValid() }) ||
		slices.ContainsFunc(e.store.List(), endpoint.Endpoint.DualStack)
}

// openDatapath opens the data path at the start, with IPv6 if the node needs it: running
// endpoints would lose packets to programs without it. If not, it removes the IPv6 of an earlier
// mknetd, because no audit would keep the host from becoming a router.
func (e *Engine) openDatapath(ctx context.Context) {
	if e.needsIPv6() {
		if e.host.PrepareIPv6(ctx) == nil || slices.ContainsFunc(e.store.List(), endpoint.Endpoint.DualStack) {
			e.policy.ExpectIPv6()
		}
	} else if e.host.HadIPv6() && len(e.store.Damaged()) == 0 {
		if err := e.removeIPv6(ctx, func(string) {}); err != nil {
			e.log.Warn("cannot remove the rules for IPv6, which no endpoint needs", "err", err)
		}
	}
	e.policy.OpenDatapath()
	e.keepIPv6(ctx)
}

// keepIPv6 turns IPv6 on if the node needs it. IPv4 goes on after an error, which health reports.
func (e *Engine) keepIPv6(ctx context.Context) {
	if !e.host.HasIPv6() && e.needsIPv6() {
		e.host.NoteIPv6(e.ensureIPv6(ctx))
	}
}

func (e *Engine) removeIPv6(ctx context.Context, say func(what string)) error {
	found, _ := datapath.RemoveTable(endpoint.IPv6) // fails if the kernel has no such tables
	if !found && !e.host.HadIPv6() {
		return nil
	}
	cleaned, err := e.host.RemoveIPv6(ctx)
	for _, flavour := range cleaned {
		say("everything in ip6tables " + flavour)
	}
	return err
}
