package cli

// The files deprecated*.go keep the commands and flags of release 0.1. Help does not
// show them. spec/old-releases.md names their successors.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/kernel/datapath"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/usage"
)

func (p *Program) addDeprecated(root *cobra.Command) {
	find := func(path ...string) *cobra.Command {
		cmd, _, _ := root.Find(path) // Run has added them
		return cmd
	}
	add := func(parent *cobra.Command, old ...*cobra.Command) {
		for _, cmd := range old {
			cmd.Hidden = true
			parent.AddCommand(cmd)
		}
	}
	add(root, p.inventoryCommand(), p.eventsCommand(), p.explainCommand(), p.bindCommand(), p.stateCommand())
	add(find("policy"), p.policyExplain())
	add(find("bpf"), p.bpfList())
	usage.AddVersion(root, "mknetd "+p.Version)
	p.oldTraceFlags(find("trace"))
	p.oldDoctorFlags(find("doctor"))
	oldDumpFlags(find("bpf", "dump"))
	hiddenKeyFlags(find("purge"))
}

// hiddenKeyFlags adds a flag for each key of the configuration.
func hiddenKeyFlags(cmd *cobra.Command) {
	for _, k := range subcmd.FlagKeys() {
		if cmd.Flag(k.Flag) == nil {
			cmd.Flags().String(k.Flag, "", k.Doc)
			usage.Hide(cmd, k.Flag)
		}
	}
}

func oldDumpFlags(cmd *cobra.Command) {
	hiddenKeyFlags(cmd)
	cmd.Flags().Func("inner", "", func(string) error {
		return errors.New("the maps hold no list of rules any more: use mknetd policy get -o yaml")
	})
	usage.Hide(cmd, "inner")
}

func (p *Program) bpfList() *cobra.Command {
	return &cobra.Command{Use: "list", Short: "list the maps with their fields", Args: cobra.NoArgs, RunE: func(*cobra.Command, []string) error {
		return p.print("table", nil, func(w io.Writer) {
			fmt.Fprintln(w, "MAP\tFIELDS")
			for _, name := range datapath.MapNames() {
				fields, _ := datapath.MapFields(name) // fails only for another name
				fmt.Fprintf(w, "%s\t%s\n", name, strings.Join(fields.Titles(), ","))
			}
		})
	}}
}

// statusOneUnless returns err, or else exit status 1 if the result is not good.
func statusOneUnless(good bool, err error) error {
	if err == nil && !good {
		return subcmd.Exit(subcmd.ExitDiffers, nil)
	}
	return err
}

// shortOrDash fills a column that may have no generation.
func shortOrDash(gen endpoint.Generation) string {
	if gen.IsZero() {
		return "-"
	}
	return gen.Short()
}

func (p *Program) inventoryCommand() *cobra.Command {
	form := output("table")
	cmd := asking(&cobra.Command{
		Use: "inventory", Short: "list the kernel objects; use doctor --check objects instead", Args: cobra.NoArgs,
	}, func(cmd *cobra.Command, c *client.Client, _ []string) error {
		inv, err := c.Inventory(cmd.Context())
		if err != nil {
			return err
		}
		return statusOneUnless(inv.Clean(), p.print(form, inv, func(w io.Writer) {
			fmt.Fprintln(w, "STATUS\tKIND\tOBJECT\tWHERE\tGENERATION\tPROBLEM")
			for _, it := range inv.Items {
				writeRow(w, it.Status, it.Kind, it.Object, it.Where, shortOrDash(it.Generation), it.Problem)
			}
		}))
	})
	form.register(cmd)
	return cmd
}

func (p *Program) bindCommand() *cobra.Command {
	var req specapi.BindRequest
	var generation string
	cmd := asking(&cobra.Command{
		Use: "bind", Short: "join an endpoint to a sandbox; mk-shim run does this itself", Args: cobra.NoArgs,
	}, func(cmd *cobra.Command, c *client.Client, _ []string) (err error) {
		if generation != "" {
			ep, err := find(cmd.Context(), c, generation)
			if err != nil {
				return err
			}
			req.Selector.Generation = ep.Generation
		}
		var ns *os.File
		if req.NetnsPath != "" {
			if ns, err = os.Open(req.NetnsPath); err != nil {
				return err
			}
			defer ns.Close()
		}
		reply, err := c.Bind(cmd.Context(), req, ns)
		if err != nil {
			return err
		}
		return p.print("json", reply, nil)
	})
	f := cmd.Flags()
	f.StringVar(&generation, "generation", "", "generation of the endpoint")
	f.StringVar(&req.Network, "network", "", "CNI network name")
	f.StringVar(&req.ContainerID, "container-id", "", "CNI container ID")
	f.StringVar(&req.IfName, "if-name", "", "CNI interface name")
	f.StringVar(&req.NetnsPath, "netns", "", "path of the CNI namespace")
	f.StringVar(&req.Sandbox.ID, "sandbox", "", "sandbox ID")
	f.StringVar(&req.Sandbox.Generation, "sandbox-generation", "", "sandbox generation")
	return needing(cmd, "sandbox", "sandbox-generation")
}

func needing(cmd *cobra.Command, flags ...string) *cobra.Command {
	for _, name := range flags {
		_ = cmd.MarkFlagRequired(name) // fails only if the flag does not exist
	}
	return cmd
}

func (p *Program) eventsCommand() *cobra.Command {
	form := output("table")
	var follow bool
	var generation string
	show := func(ev specapi.Event) error {
		if ev.Kind != specapi.EventLost && !strings.HasPrefix(ev.Generation.String(), generation) {
			return nil
		}
		if form.isData() {
			return writeStream(p.Stdout, form, ev)
		}
		_, err := fmt.Fprintln(p.Stdout, eventLine(ev))
		return err
	}
	cmd := asking(&cobra.Command{
		Use: "events", Short: "list the last changes; read mknetd's log instead", Args: cobra.NoArgs,
	}, func(cmd *cobra.Command, c *client.Client, _ []string) error {
		if follow {
			return followEvents(cmd.Context(), c, show)
		}
		list, err := c.Events(cmd.Context(), specapi.EventsAfter{})
		if list.Lost > 0 {
			fmt.Fprintf(p.Stderr, "mknetd: %d older events are forgotten\n", list.Lost)
		}
		for _, ev := range list.Events {
			if err := show(ev); err != nil {
				return err
			}
		}
		return err
	})
	form.register(cmd)
	cmd.Flags().BoolVarP(&follow, "follow", "f", false, "wait for new events")
	cmd.Flags().StringVar(&generation, "generation", "", "only those of this endpoint")
	return cmd
}

// followEvents goes on after a restart of mknetd.
func followEvents(ctx context.Context, c *client.Client, show func(specapi.Event) error) error {
	var after specapi.EventsAfter
	for ; ; time.Sleep(500 * time.Millisecond) {
		err := c.Follow(ctx, after, func(ev specapi.Event) error {
			if ev.Kind != specapi.EventLost {
				after = specapi.EventsAfter{Instance: ev.Instance, Seq: ev.Seq}
			}
			return show(ev)
		})
		if after.Instance == "" || !errors.Is(err, client.ErrUnreachable) {
			return err
		}
	}
}

func eventLine(ev specapi.Event) string {
	line := fmt.Sprintf("%s %-12s %-9s", ev.At.Local().Format("15:04:05.000"), shortOrDash(ev.Generation), ev.What)
	if o := ev.Object; o != nil {
		line += fmt.Sprintf(" %s %s (%s)", o.Kind, o.Name, o.Where)
	} else if ev.Endpoint != "" {
		line += fmt.Sprintf(" %s %s", ev.Endpoint, ev.State)
	}
	if ev.Peer != nil {
		line += fmt.Sprintf(" by %s (pid %d)", quote.Visible(ev.Peer.Comm), ev.Peer.PID)
	}
	for _, name := range slices.Sorted(maps.Keys(ev.Details)) {
		line += " " + name + "=" + ev.Details[name]
	}
	return strings.Join(strings.FieldsFunc(line, unicode.IsControl), "?") // a process chooses its own name
}
