package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

const deleteHelp = `Delete removes endpoints that a runtime has left behind, with their links, rules and
addresses. A workload that still runs loses its network. If a runtime still knows the
container, remove the container there: only that also frees an IPAM plugin's address.

NAME is as for mknetd endpoints. If a NAME fits no endpoint or several, nothing is
deleted. Name an endpoint with an unreadable record by its generation.

If a shim still carries an endpoint's packets, the status is 4. mknetd then deletes
the endpoint when the shim stops, or after shimGrace.
`

func (p *Program) deleteCommand() *cobra.Command {
	return asking(&cobra.Command{
		Use:   "delete NAME...",
		Short: "delete endpoints that a runtime has left behind",
		Args:  cobra.MinimumNArgs(1),
		Long:  deleteHelp + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, names []string) error {
		if slices.Contains(names, "") {
			return errors.New("a NAME is empty")
		}
		var generations []endpoint.Generation
		for _, name := range names {
			ep, err := findToDelete(cmd.Context(), c, name)
			if err != nil {
				return err
			}
			generations = append(generations, ep.Generation)
		}
		var failures error
		for _, gen := range generations {
			reply, err := c.DeleteEndpoint(cmd.Context(), gen)
			if err == nil && !reply.Deleted.IsZero() {
				_, err = fmt.Fprintln(p.Stdout, "deleted", gen.Short())
			}
			failures = errors.Join(failures, err)
		}
		return failures
	})
}

// findToDelete is find without its preference for a READY endpoint, which may have replaced the one that was left.
func findToDelete(ctx context.Context, c *client.Client, name string) (endpoint.Endpoint, error) {
	all, err := c.Endpoints(ctx, api.Filter{})
	if err != nil {
		return endpoint.Endpoint{}, err
	}
	named := slices.DeleteFunc(all, func(ep endpoint.Endpoint) bool { return !ep.HasName(name) })
	if len(named) > 0 {
		return onlyOne(name, named)
	}
	return find(ctx, c, name)
}
