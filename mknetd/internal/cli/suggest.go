package cli

import (
	"context"

	"mknet/mknetd/internal/flows/advice"
	"mknet/mknetd/internal/flows/suggest"
	"mknet/mknetd/internal/policy/denylist"
	"mknet/mknetd/internal/subcmd"
	specapi "mknet/spec/api"
	"mknet/spec/client"
)

func (p *Program) suggestPolicy(
	ctx context.Context, c *client.Client, req specapi.FlowRequest, o suggest.Options,
) error {
	flows, err := subcmd.AllFlows(ctx, c, req)
	if err != nil {
		return err
	}
	found, _ := c.FindEndpoints(ctx, req.Endpoint) // its records outlast it
	if len(found) == 1 {
		spec, _ := ownSpec(found[0]) // mknetd has checked it
		o.Ignore = advice.Workload{Deny: denylist.In(spec)}.IsKnown
	}
	return p.PrintSuggestion(ctx, c, flows, o)
}
