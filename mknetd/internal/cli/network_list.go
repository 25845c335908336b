package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/quote"
	"mknet/mknetd/internal/subcmd"
	specapi "mknet/spec/api"
	"mknet/spec/client"
)

const modesHelp = `A network of Docker or podman is in one of three modes. A change holds at once, also
for running containers, and lasts as long as the network:

  mknetd policy learn --network jobs     allow every site
  mknetd policy audit --network jobs     the same, but only to try the list
  mknetd policy show --network jobs      print the list, and the entries that it lacks
  mknetd policy enforce --network jobs   allow only the list; after learn, add these entries
`

// orNetwork lets a command take --network in place of its first argument.
func orNetwork(cmd *cobra.Command) *cobra.Command {
	cmd.Flags().String("network", "", "in place of NAME: the list of this `NETWORK` of Docker or podman")
	withName := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if !forNetwork(cmd) {
			return withName(cmd, args)
		}
		return nil
	}
	// An error of Args would become the line of usage, which lacks the flag.
	cmd.PreRunE = func(cmd *cobra.Command, args []string) error {
		if forNetwork(cmd) && withName(cmd, append([]string{"NAME"}, args...)) != nil {
			return errors.New("name an endpoint or --network, not both")
		}
		return nil
	}
	return cmd
}

func forNetwork(cmd *cobra.Command) bool { return cmd.Flags().Changed("network") }

func networkOf(cmd *cobra.Command) string { return cmd.Flag("network").Value.String() }

func (p *Program) policyMode(mode, short string) *cobra.Command {
	cmd := asking(&cobra.Command{
		Use: mode + " --network NETWORK", Short: short, Long: modesHelp + exitHelp,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 || !forNetwork(cmd) {
				return fmt.Errorf("name a network of Docker or podman: mknetd policy %s --network NETWORK", mode)
			}
			return nil
		},
	}, func(cmd *cobra.Command, c *client.Client, _ []string) error { return p.changeNetwork(cmd, c, nil) })
	cmd.Flags().String("network", "", "the `NETWORK`, as Docker or podman calls it")
	return cmd
}

// editNetwork is allow, revoke or set for a network.
func (p *Program) editNetwork(cmd *cobra.Command, c *client.Client, f listFlags, words []string) error {
	if len(f.publish) > 0 {
		return errors.New("-p does not go with --network: give it to `docker run` or `podman run`")
	}
	if err := subcmd.CheckNoFile(words); err != nil && cmd.Name() == specapi.ListAllow {
		return fmt.Errorf("%w, or use -f", err)
	}
	change, err := f.read(cmd, words)
	if err != nil {
		return err
	}
	if cmd.Name() != specapi.ListRevoke {
		p.Warn(change.warnings...)
	}
	return p.changeNetwork(cmd, c, allowlist.List{Rules: change.rules, HostPorts: change.ports.Localhost}.Entries())
}

// changeNetwork sends the action that has the command's name.
func (p *Program) changeNetwork(cmd *cobra.Command, c *client.Client, entries []string) error {
	req := specapi.NetworkListRequest{Network: networkOf(cmd), Action: cmd.Name(), Entries: entries}
	list, err := c.ChangeNetworkList(cmd.Context(), req)
	if err != nil {
		return err
	}
	fmt.Fprintf(p.Stdout, "network/%s %s\n", quote.Visible(req.Network), list.Result)
	if len(list.Needed) > 0 {
		fmt.Fprintf(p.Stderr, "mknetd: added to the list:\n  %s\n", strings.Join(list.Needed, "\n  "))
	}
	p.Warn(list.Warnings...)
	if list.Mode == specapi.ListLearn || list.Mode == specapi.ListAudit {
		fmt.Fprintln(p.Stderr, "mknetd: note: the containers reach every site until: mknetd policy enforce --network",
			quote.Word(req.Network))
	} else if list.Changed {
		fmt.Fprintf(p.Stderr, "mknetd: note: the change ends with the network, as at `compose down`. To keep it, "+
			"put this into driver_opts or -o, in place of allow, allow-private, learn and audit:\n  allow: %q\n"+
			"After that edit, give `compose up` the flag --force-recreate.\n",
			strings.Join(list.Allow, ", "))
	}
	return nil
}

// showNetwork prints a list that `policy set --network` and `run -f` take.
func (p *Program) showNetwork(cmd *cobra.Command, c *client.Client, form output) error {
	list, err := c.NetworkList(cmd.Context(), networkOf(cmd))
	if err != nil {
		return err
	}
	if cmd.Flags().Changed("output") && form.isData() {
		return p.print(form, list, nil)
	}
	if list.Mode == "" {
		return specapi.Errorf(specapi.NotFound, "network %q has no list, so it is open", networkOf(cmd))
	}
	lines := []string{"# mode: " + list.Mode}
	if list.Changed {
		lines = append(lines, "# changed: a new network with the same options would not have this list")
	}
	if list.Deny != "" {
		lines = append(lines, "# deny: "+quote.Visible(list.Deny))
	}
	lines = append(lines, list.Allow...)
	for _, entry := range list.Needed {
		if list.Mode == specapi.ListLearn {
			lines = append(lines, entry+" # learned")
		} else {
			lines = append(lines, "# would be denied: "+entry)
		}
	}
	p.Warn(list.Warnings...)
	_, err = fmt.Fprintln(p.Stdout, strings.Join(lines, "\n"))
	return err
}
