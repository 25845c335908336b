package cli

import (
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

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
			ep, err := find(cmd.Context(), c, name)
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
