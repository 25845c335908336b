package doctor

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"mknet/internal/text/cure"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// The checks denials, nftables, routes and probe share one run of mknetd's probe. Each reports the losses with its kind
// of cause, and probe all that are left.

func checkDenials(ctx context.Context, n *Input) []Finding {
	return n.reportLosses(ctx, func(l api.Loss) bool { return isCausedBy(l, api.HopIPTables, api.HopLegacy) })
}

func checkNFTables(ctx context.Context, n *Input) []Finding {
	return n.reportLosses(ctx, func(l api.Loss) bool { return isCausedBy(l, api.HopIPTables, api.HopNFTables) })
}

func checkRoutes(ctx context.Context, n *Input) []Finding {
	return n.reportLosses(ctx, func(l api.Loss) bool { return l.Step == api.StepUplink || isCausedBy(l, api.HopRoute) })
}

// isCausedBy reports whether a hop of one of these kinds has caused a loss. A loss without a reason may have any cause,
// because an older mknetd has sent it.
func isCausedBy(l api.Loss, kinds ...string) bool {
	return l.Reason == "" || (l.Hop != nil && slices.Contains(kinds, l.Hop.Kind))
}

func checkProbe(ctx context.Context, n *Input) []Finding {
	return n.reportLosses(ctx, func(api.Loss) bool { return true })
}

// reportLosses returns one finding for each cause of the wanted losses. No later check gets these losses.
func (n *Input) reportLosses(ctx context.Context, wanted func(api.Loss) bool) (found []Finding) {
	if n.daemonErr != nil {
		return nil
	}
	if !n.probed {
		n.probed = true
		found = n.probe(ctx)
	}
	for {
		first := slices.IndexFunc(n.losses, wanted)
		if first < 0 {
			return found
		}
		cause := causeOf(n.losses[first])
		hasCause := func(l api.Loss) bool { return causeOf(l) == cause }
		alike := slices.DeleteFunc(slices.Clone(n.losses), func(l api.Loss) bool { return !hasCause(l) })
		n.losses = slices.DeleteFunc(n.losses, hasCause)
		if slices.ContainsFunc(alike, func(l api.Loss) bool { return l.Reason == api.NoRouteBack }) {
			n.routesHidden = true
		}
		found = append(found, n.lossFinding(alike))
	}
}

// probe sets n.losses, and returns a finding if it cannot.
func (n *Input) probe(ctx context.Context) []Finding {
	reply, err := n.client.Probe(ctx)
	if err != nil {
		return one("mknetd cannot send its probe, so an outage would go unnoticed: "+err.Error(), cure.ReadLog())
	}
	n.losses = slices.DeleteFunc(reply.Losses, func(l api.Loss) bool {
		return (l.Denied && l.Step != api.StepDNS) || (!n.named && n.differs(l.Generation))
	})
	if !n.named {
		closed := n.poolsClosedByChoice()
		n.losses = slices.DeleteFunc(n.losses, func(l api.Loss) bool {
			return l.Step != api.StepUplink && slices.Contains(closed, l.Pool)
		})
	}
	return nil
}

// poolsClosedByChoice returns the pools without an endpoint and without a way out, if another pool has a way out.
func (n *Input) poolsClosedByChoice() (closed []string) {
	anyOpen := false
	for _, p := range n.pools {
		isOpen := !slices.ContainsFunc(n.losses, func(l api.Loss) bool { return l.Pool == p.name && l.Step != api.StepDNS })
		isUsed := slices.ContainsFunc(n.endpoints, func(ep endpoint.Endpoint) bool { return p.prefix.Contains(ep.Address) })
		anyOpen = anyOpen || isOpen
		if !isOpen && !isUsed {
			closed = append(closed, p.name)
		}
	}
	if !anyOpen {
		return nil
	}
	return closed
}

// differs reports whether checkObjects names a fault of the endpoint, or of the shared objects.
func (n *Input) differs(gen endpoint.Generation) bool {
	all, _ := n.differences() // checkObjects reports the error
	return slices.ContainsFunc(all.Differences, func(d api.Difference) bool {
		return !d.Orphan && (d.Generation == gen || d.Generation.IsZero())
	})
}

// causeOf returns a key that is equal for losses with one fix.
func causeOf(l api.Loss) string {
	switch {
	case l.Rule != nil && l.Rule.Table == firewalldTable:
		return firewalldTable
	case l.Rule != nil:
		return fmt.Sprintln(l.Rule.Family, l.Rule.Table, l.Rule.Chain, l.Rule.Handle)
	case l.Hop != nil:
		return fmt.Sprintln(l.Hop.Kind, l.Hop.Family, l.Hop.Table, l.Hop.Chain, l.Hop.Rule)
	case l.Reason == api.NoNATPort:
		return string(l.Reason)
	}
	return fmt.Sprint(l.Step, l.Denied)
}

func (n *Input) lossFinding(losses []api.Loss) Finding {
	first := losses[0]
	var affected []endpoint.Endpoint
	for _, ep := range n.withStandIns() {
		hasLoss := slices.ContainsFunc(losses, func(l api.Loss) bool {
			return l.Generation == ep.Generation || (isStandIn(ep) && records.Name(ep) == newEndpointOf+l.Pool)
		})
		if hasLoss || ep.OutageStep() == string(first.Step) { // mknetd explains only a few at a time
			affected = append(affected, ep)
		}
	}
	name := newEndpointOf + first.Pool
	if len(affected) > 0 {
		name = nameAffected(affected, "")
	}
	args := endpoint.Args{"step": string(first.Step)}
	if h := first.Hop; h != nil {
		args["family"], args["table"], args["chain"], args["rule"] = h.Family, h.Table, h.Chain, h.Rule
		maps.DeleteFunc(args, func(_, value string) bool { return value == "" })
	}
	return Finding{
		Reason: first.Reason,
		Args:   args,
		What:   fmt.Sprintf("the probe of %s fails in the step %s: %s", name, first.Step, first.Why),
		Do:     n.lossAdvice(losses, affected),
	}
}
