package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/optional/legacy/compat"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/usage"
)

func (p *Program) explainCommand() *cobra.Command {
	form := output("table")
	var req specapi.WayRequest
	cmd := asking(&cobra.Command{
		Use: "explain --from NAME --to NAME[:PORT]", Short: "follow a packet; use trace instead", Args: cobra.NoArgs,
	}, func(cmd *cobra.Command, c *client.Client, _ []string) error {
		x, err := c.Explain(cmd.Context(), req)
		if err != nil {
			return err
		}
		for _, s := range x.NotJudged {
			fmt.Fprintf(p.Stderr, "mknetd: warning: %s: %s\n", s.Object, s.Why)
		}
		for _, f := range x.Faults {
			fmt.Fprintln(p.Stderr, "mknetd: warning:", f)
		}
		path := specapi.TraceReply{From: x.From, To: x.To, Protocol: x.Protocol, Port: uint16(x.Port), Verdict: x.Verdict, Because: x.Because}
		for i, s := range slices.Concat(x.Way, x.Back) {
			path.Stations = append(path.Stations, specapi.TraceStation{Answer: i >= len(x.Way), Outcome: s.Outcome, Object: s.Object, Why: s.Why, Inspect: s.Inspect})
		}
		return statusOneUnless(x.Verdict == specapi.Passes, p.print(form, x, func(w io.Writer) { showTrace(w, path) }))
	})
	f := cmd.Flags()
	f.StringVar(&req.From, "from", "", "the sender")
	f.StringVar(&req.To, "to", "", "the receiver")
	f.StringVar(&req.Protocol, "proto", "", "tcp, udp or icmp")
	f.IntVar(&req.SizeBytes, "size", 0, "has no effect: the packet is small")
	f.Bool("rules", false, "has no effect: you see the rules that match")
	form.register(cmd)
	return needing(cmd, "from", "to")
}

func (p *Program) policyExplain() *cobra.Command {
	form := output("table")
	var req specapi.ExplainRequest
	cmd := asking(&cobra.Command{
		Use: "explain --from NAME --to NAME[:PORT]", Short: "find the rule for a flow; use trace instead", Args: cobra.NoArgs,
	}, func(cmd *cobra.Command, c *client.Client, _ []string) error {
		x, err := c.ExplainPolicy(cmd.Context(), req)
		if err != nil {
			return err
		}
		return p.print(form, x, func(w io.Writer) {
			for _, at := range x.Points {
				for _, s := range at.Steps {
					fmt.Fprintf(w, "%s\t%s\t%d %s\t%s\t%s\n", at.Direction, at.Endpoint, s.Reason, s.Name, cmp.Or(strings.TrimSpace(s.Policy+" "+s.Rule), "-"), s.Why)
				}
			}
			fmt.Fprintf(w, "%s -> %s: %s\n", x.From, x.To, map[bool]string{true: "allowed", false: "denied"}[x.Allowed])
		})
	})
	f := cmd.Flags()
	f.StringVar(&req.From, "from", "", "the sender")
	f.StringVar(&req.To, "to", "", "the receiver")
	f.StringVar(&req.Protocol, "proto", "tcp", "name or number of the protocol")
	f.Var((*port)(&req.Port), "port", "destination port")
	form.register(cmd)
	return needing(cmd, "from", "to")
}

// treeOutput also takes "tree", the old name of trace's table.
type treeOutput struct{ *output }

func (o treeOutput) Set(s string) error { return o.output.Set(strings.Replace(s, "tree", "table", 1)) }

// oldTraceFlags adds the form `trace --from A --to B`. It waits for a packet unless --probe is
// given, and its JSON is one object a line.
func (p *Program) oldTraceFlags(cmd *cobra.Command) {
	f, names := cmd.Flags(), []string{"from", "to", "port", "probe", "timeout"}
	from, to, port := f.String("from", "", ""), f.String("to", "", ""), f.Uint16("port", 0, "")
	probe, timeout := f.Bool("probe", false, ""), f.Duration("timeout", 10*time.Second, "")
	usage.Hide(cmd, names...)
	form := f.Lookup("output").Value.(*output)
	f.Lookup("output").Value = treeOutput{form}

	run := func(cmd *cobra.Command, c *client.Client, args []string) error {
		if *from == "" || *to == "" || len(args) > 0 || *timeout < time.Second {
			return errors.New("give FROM and TO, or --from and --to with a --timeout of at least 1s")
		}
		req := specapi.TraceRequest{From: *from, To: *to, Protocol: f.Lookup("proto").Value.String()}
		if suffix := fmt.Sprint(":", *port); *port != 0 {
			req.To = strings.TrimSuffix(req.To, suffix) + suffix
		}
		if !*probe {
			req.WatchSeconds = int(timeout.Seconds())
		}
		begun := time.Now()
		path, err := c.Trace(cmd.Context(), req)
		switch {
		case err != nil:
		case *form == "json":
			for _, line := range compat.TraceLines(path, begun) {
				err = cmp.Or(err, json.NewEncoder(p.Stdout).Encode(line))
			}
		default:
			err = p.print(*form, path, func(w io.Writer) { showTrace(w, path) })
		}
		return statusOneUnless(path.Verdict == specapi.Passes, err)
	}
	positional := cmd.Args
	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if !slices.ContainsFunc(names, f.Changed) {
			return positional(cmd, args)
		}
		cmd.RunE = connected(filesOf(cmd), run)
		return nil
	}
}

// filesOf returns the flag --config of a command that has parsed its flags.
func filesOf(cmd *cobra.Command) *subcmd.ConfigFlags {
	return &subcmd.ConfigFlags{Path: cmd.Flag("config").Value.String()}
}
