package doctor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"mknet/internal/text/cure"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// longestChange is the time that mknetd has for one ADD or DEL.
const longestChange = 15 * time.Second

// checkUnfinished finds endpoints that mknetd tries in vain to remove.
func checkUnfinished(_ context.Context, n *Input) []Finding {
	stuck := slices.DeleteFunc(slices.Clone(n.endpoints), func(ep endpoint.Endpoint) bool {
		return ep.State == endpoint.Ready || ep.UpdatedAt.IsZero() || time.Since(ep.UpdatedAt) < longestChange
	})
	if len(stuck) == 0 {
		return nil
	}
	return one(fmt.Sprintf("an endpoint stays %s: %s", stuck[0].State, more(records.Name(stuck[0]), len(stuck))),
		cure.ReadLog())
}

// settledDifferences leaves out the differences of ADDs and DELs that are at work: an
// endpoint counts only if it is READY before and after the comparison.
func (n *Input) settledDifferences(ctx context.Context) (api.Differences, error) {
	all, err := n.client.Differences(ctx)
	if err != nil || len(all.Differences) == 0 {
		return all, err
	}
	after, err := n.client.Endpoints(ctx, api.Filter{})
	ready := map[endpoint.Generation]int{}
	for _, ep := range slices.Concat(n.endpoints, after) {
		if ep.State == endpoint.Ready {
			ready[ep.Generation]++
		}
	}
	all.Differences = slices.DeleteFunc(all.Differences, func(d api.Difference) bool {
		return !d.Orphan && !d.Generation.IsZero() && ready[d.Generation] < 2
	})
	if err != nil || !slices.ContainsFunc(all.Differences, func(d api.Difference) bool { return d.Orphan }) {
		return all, err
	}
	// A container that came and went during the comparison looks like an orphan, but only once.
	again, err := n.client.Differences(ctx)
	all.Differences = slices.DeleteFunc(all.Differences, func(d api.Difference) bool {
		isSame := func(o api.Difference) bool {
			return o.Orphan && o.Kind == d.Kind && o.Object == d.Object && o.Generation == d.Generation
		}
		return d.Orphan && !slices.ContainsFunc(again.Differences, isSame)
	})
	return all, err
}
