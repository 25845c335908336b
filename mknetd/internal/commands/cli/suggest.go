package cli

import (
	"context"

	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/flows/advice"
	"mknet/mknetd/internal/flows/suggest"
	"mknet/mknetd/internal/policy/lists"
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
		list, _ := lists.Of(found[0]) // mknetd has checked it
		o.Ignore = advice.Workload{Deny: list.Held().Denials}.IsKnown
	}
	return p.PrintSuggestion(ctx, c, flows, o)
}
