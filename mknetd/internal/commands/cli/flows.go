package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mknet/internal/text/quote"
	"mknet/internal/text/textfile"
	"mknet/mknetd/internal/flows/suggest"
	"mknet/mknetd/internal/flows/summary"
	specapi "mknet/spec/api"
	"mknet/spec/client"
)

const flowsHelp = `Flows shows each allowed and denied flow and DNS lookup, with the domain name and the
rule. The queries of one lookup share a line; "-o json" has a line for each.
ENDPOINT is a job, a pod, a container ID, an address or a prefix of a generation.
It may be deleted already. Without it, flows shows all endpoints.
Replicas that share a name appear as NAME@ADDRESS.

mknetd records an endpoint if it has a policy of its own, a rule with a name, or
egressDefault reject or audit. With the key "flows.record: all" it records all.
A line "lost" counts missing records. If the policy of --suggest is too large for an
endpoint, flows prints it and exits with status 1.

  mknetd flows vm1 --follow
  mknetd flows --verdict deny --since 10m -o json
  mknetd flows vm1 --summary
  mknetd flows vm1 --suggest > vm1.yaml
` + exitHelp

// flowFlags are the flags of `mknetd flows`.
type flowFlags struct {
	req             specapi.FlowRequest
	form            output
	since, peer     string
	suggest, denied bool
	summary         bool
}

func (p *Program) flowsCommand() *cobra.Command {
	f := flowFlags{form: "table"}
	cmd := asking(&cobra.Command{
		Use: "flows [ENDPOINT]", Short: "show allowed and denied flows, or suggest a policy", Args: cobra.MaximumNArgs(1), Long: flowsHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		if cmd.Flags().Changed("port") && f.req.Port == 0 { // in a request, 0 means every port
			return errors.New("--port 0: must be from 1 to 65535")
		}
		if err := f.parse(args); err != nil {
			return err
		}
		p.warnOfGap(cmd.Context(), c, f.req)
		if f.suggest {
			return p.suggestPolicy(cmd.Context(), c, f.req, suggest.Options{WithDenied: f.denied})
		}
		if f.summary {
			return p.summarizeFlows(cmd.Context(), c, f.req, f.form)
		}
		return p.showFlows(cmd.Context(), c, f.req, f.form)
	})
	flags := cmd.Flags()
	flags.BoolVarP(&f.req.Wait, "follow", "f", false, "wait for new flows, until the endpoint is deleted")
	flags.StringVar(&f.since, "since", "", "show flows since a time, such as 10m or 2026-01-31T12:00:00Z")
	flags.StringVar(&f.req.Verdict, "verdict", "", "filter by verdict: allow or deny")
	flags.StringVar(&f.req.Direction, "direction", "", "filter by direction: egress or ingress")
	flags.StringVar(&f.req.Protocol, "proto", "", "filter by protocol: tcp, udp, icmp, dns, tls or a number")
	flags.StringVar(&f.peer, "peer", "", "filter by the peer's address or CIDR")
	flags.Var((*port)(&f.req.Port), "port", "filter by destination `PORT`")
	flags.StringVar(&f.req.Name, "name", "", "filter by domain name, or a pattern such as '*.example.org'")
	flags.BoolVar(&f.req.Traces, "traces", false, "also show the packets that mknetd trace has sent")
	f.form.register(cmd)
	flags.BoolVar(&f.summary, "summary", false, "count the lookups and flows of each name and verdict")
	flags.BoolVar(&f.suggest, "suggest", false, "print the smallest policy for the allowed flows")
	flags.BoolVar(&f.denied, "with-denied", false, "with --suggest: allow the denied flows too")
	return cmd
}

func (f *flowFlags) parse(args []string) (err error) {
	f.req.Endpoint = strings.Join(args, "")
	switch {
	case f.req.Endpoint == "" && (f.suggest || len(args) > 0):
		return errors.New("the name of an endpoint is needed (see mknetd endpoints)")
	case f.suggest && (f.req.Wait || f.form == "json" || f.req.Verdict != ""):
		return errors.New("--suggest does not go with --follow, --output json or --verdict")
	case f.summary && (f.req.Wait || f.suggest):
		return errors.New("--summary does not go with --follow or --suggest")
	case f.req.Traces && (f.summary || f.suggest):
		return errors.New("--traces does not go with --summary or --suggest")
	case f.denied && !f.suggest:
		return errors.New("--with-denied needs --suggest")
	}
	if ago, bad := textfile.Duration(f.since); bad == nil && ago >= 0 {
		f.req.Since = time.Now().Add(-ago)
	} else if f.req.Since, err = time.Parse(time.RFC3339, f.since); err != nil && f.since != "" {
		return fmt.Errorf("--since %q: must be like 10m, 1d or 2026-01-31T12:00:00Z", f.since)
	}
	if a, bad := netip.ParseAddr(f.peer); bad == nil {
		f.req.Peer = netip.PrefixFrom(a.Unmap(), a.Unmap().BitLen())
	} else if f.req.Peer, err = netip.ParsePrefix(f.peer); err != nil && f.peer != "" {
		return fmt.Errorf("--peer %q: must be an address or a CIDR; for a domain name use --name", f.peer)
	}
	return nil
}

// warnOfGap says if the history begins after --since, so that no result passes for an all-clear.
func (p *Program) warnOfGap(ctx context.Context, c *client.Client, req specapi.FlowRequest) {
	if req.Since.IsZero() {
		return
	}
	var gap *specapi.FlowGap
	_ = c.Flows(ctx, req, func(page specapi.FlowPage) error { // the next request reports an error
		gap = page.Gap
		return errors.New("one page is enough")
	})
	if gap == nil {
		return
	}
	rest := "To keep records across a reboot, set the key flows.file."
	if gap.File != "" {
		rest = fmt.Sprintf("Look for earlier records in %s and its rotated files, such as %[1]s.old.", gap.File)
	}
	fmt.Fprintf(p.Stderr, "mknetd: the history begins after --since, at %s. %s\n",
		gap.HistoryBegins.Local().Format(time.RFC3339), rest)
}

func (p *Program) showFlows(ctx context.Context, c *client.Client, req specapi.FlowRequest, form output) error {
	out, away, shown := bufio.NewWriterSize(p.Stdout, 64<<10), false, 0
	hinted, ended, lines := false, false, new(summary.Stream)
	onlyDenied := req.Verdict == specapi.FlowDenied && !form.isData()
	if onlyDenied { // only the allowed queries show which denials are search domains
		req.Verdict = ""
	}
	for {
		err := c.Flows(ctx, req, func(page specapi.FlowPage) error {
			if !form.isData() {
				next := lines.Next(page.Flows)
				if onlyDenied {
					next = summary.Denials(next)
				}
				for line := range next {
					shown++
					fmt.Fprintln(out, flowLine(line, form, req.Endpoint == "" || page.Replicas))
				}
			} else if err := writeStream(out, form, page.Flows...); err != nil {
				return err
			}
			req.After, away, ended = page.Next, false, page.Ended
			err := out.Flush()
			if i := slices.IndexFunc(page.Flows, deniedPrivate); i >= 0 && !hinted && !form.isData() {
				hinted = true
				fmt.Fprintf(p.Stderr, "hint: %s has a private address, which only a rule with `private: true` opens, "+
					"or an entry with /private\n", page.Flows[i].Name)
			}
			if req.Wait && page.Ended && !page.More {
				fmt.Fprintf(p.Stderr, "No more flows will come: %q is deleted, or no longer recorded.\n", req.Endpoint)
			}
			return err
		})
		if err == nil && shown == 0 && !form.isData() {
			fmt.Fprintln(p.Stderr, "mknetd: no flow matches")
			if ended && !req.Wait {
				fmt.Fprintf(p.Stderr, "%q gets no new records: it is deleted, or no longer recorded. Its earlier ones were searched.\n", req.Endpoint)
			}
		}
		restarts := errors.Is(err, client.ErrUnreachable) || specapi.CodeOf(err) == specapi.Unavailable
		if !restarts || !req.Wait || req.After == "" || ctx.Err() != nil {
			return err
		}
		if !away {
			fmt.Fprintln(p.Stderr, "mknetd: waiting for the daemon; the kernel goes on recording")
		}
		away = true
		time.Sleep(200 * time.Millisecond)
	}
}

func (p *Program) summarizeFlows(ctx context.Context, c *client.Client, filter specapi.FlowRequest, form output) error {
	req := specapi.FlowSummaryRequest{Filter: filter}
	if !form.isData() && form != "wide" {
		req.MaxPorts = summary.UsualPorts
	}
	rows, err := flowRows(ctx, c, req)
	if err != nil {
		return err
	}
	if form.isData() {
		return writeStream(p.Stdout, form, rows...)
	}
	return summary.WriteWide(p.Stdout, rows)
}

// flowRows counts the records itself if that would take too much of mknetd's memory.
func flowRows(ctx context.Context, c *client.Client, req specapi.FlowSummaryRequest) ([]summary.Row, error) {
	sum, err := c.FlowSummary(ctx, req)
	if specapi.CodeOf(err) != specapi.ResourceExhausted {
		return sum.Rows, err
	}
	table, filter := summary.NewTable(req)
	err = c.Flows(ctx, filter, func(page specapi.FlowPage) error {
		table.Add(page.Flows)
		return nil
	})
	return table.Rows(), err
}

func deniedPrivate(f specapi.Flow) bool {
	denied := f.Verdict == specapi.FlowDenied && f.Rule != summary.FirewallRule && !deniedByACL(f)
	return f.Private && f.Name != "" && denied
}

func deniedByACL(f specapi.Flow) bool {
	return f.Verdict == specapi.FlowDenied && strings.HasPrefix(f.Rule, "NetworkACL/")
}

// flowLine has fixed columns, because a table that follows cannot know its later lines.
func flowLine(f summary.Line, form output, withEndpoint bool) string {
	line := f.Time.Local().Format(time.Stamp) + " "
	if withEndpoint {
		name := f.Endpoint
		if form != "wide" && len(name) == 64 && !strings.Contains(name, "/") { // a runtime's container ID
			name = name[:12]
		}
		if f.SharedName {
			name += "@" + f.Address.String()
		}
		line += fmt.Sprintf("%-16s ", cmp.Or(quote.ASCII(name), "-"))
	}
	line += f.Text()
	if f.Verdict == specapi.FlowsLost {
		return line
	}
	line += summary.Remarks(f.Note, f.Searched)
	if f.Trace {
		line += " (trace)"
	}
	if f.Proxied {
		line += " (through the proxy)"
	}
	if len(f.OtherNames) > 0 {
		line += " (same address: " + strings.Join(f.OtherNames, " ") + ")"
	}
	return line
}
