package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

const addressesHelp = `Addresses lists the addresses that an endpoint has resolved for the names in its
rules. A rule with the name opens them to new connections until they expire; a new
lookup renews them. A private address also needs "private: true" in the rule, or
/private in the entry. If replicas share the NAME, you see all of them.
`

func (p *Program) addressesCommand() *cobra.Command {
	form := output("table")
	cmd := asking(&cobra.Command{
		Use:   "addresses NAME",
		Short: "list the resolved addresses of an endpoint's allowed names",
		Args:  cobra.ExactArgs(1),
		Long:  addressesHelp + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		found, err := findAll(cmd.Context(), c, args[0])
		if err != nil {
			return err
		}
		list, err := c.Opened(cmd.Context(), args[0])
		if err != nil {
			return err
		}
		names := map[endpoint.Generation]string{}
		for i, name := range labels(found) {
			names[found[i].Generation] = name
		}
		slices.SortFunc(list, func(a, b specapi.Opened) int {
			return cmp.Or(cmp.Compare(names[a.Generation], names[b.Generation]), cmp.Compare(a.Name, b.Name), a.Address.Compare(b.Address))
		})
		return p.print(form, specapi.OpenedList{Addresses: list}, func(w io.Writer) {
			fmt.Fprintln(w, "ENDPOINT\tNAME\tADDRESS\tEXPIRES")
			for _, a := range list {
				note := ""
				if a.Private {
					note = " (private)"
				}
				owner := cmp.Or(names[a.Generation], a.Generation.Short())
				writeRow(w, owner, a.Name, a.Address, roughly(time.Until(a.ExpiresAt))+note)
			}
		})
	})
	form.register(cmd)
	return cmd
}
