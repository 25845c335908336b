package cli

import (
	"context"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/commands/subcmd"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

const traceHelp = `Trace sends a packet from FROM to TO, and shows each hook that it and its reply
pass on this host: eBPF programs with the policy rule that decided, rules of
iptables and nftables, and mk-shim for a child kernel. Below each hook is the
command that shows the rule. The first line has the result: "yes" if the peer has
answered, and "allowed" if the packet passes, but gets no answer or a refusal. The last
line has the verdict for scripts.

FROM and TO are addresses or endpoints of this host: a job, a pod (web, or shop/web), a
container ID, or a prefix of a generation. TO may also be an entry of a list: a
domain name, which means port 443, a URL, NAME:PORT/udp, NAME/icmp or localhost:PORT.
An address or an endpoint without a port gets a ping. For a name, mknetd first asks
the DNS server of FROM, through its policies. If replicas share a name, each is traced, up
to 16 packets. The packet is IPv6 if an address is, or with -6. Only flows --traces
shows its records.

  mknetd trace agent example.org
  mknetd trace web 10.66.0.3:5432
  mknetd trace shop/web 198.51.100.1
  mknetd trace web '[2001:db8::7]:443'
  mknetd trace -6 vm1 example.org:443
  mknetd trace --watch=1m 192.0.2.7 web:80    # waits for a packet from outside

If trace loses sight of the packet, the verdict is UNKNOWN. Legacy iptables does
not show single packets: there, you see the rules of mknet that counted packets of any
flow meanwhile.

Exit status: 0 the packet passes; 1 it is dropped, or its fate is unknown; 2 wrong
arguments; 3 mknetd does not answer, or sudo failed; 4 mknetd refused, or cannot send.`

func (p *Program) traceCommand() *cobra.Command {
	form := output("table")
	var req specapi.TraceRequest
	var watch time.Duration
	cmd := asking(&cobra.Command{
		Use: "trace FROM TO[:PORT]", Short: "follow a packet, and find the rule that stops it", Args: cobra.ExactArgs(2), Long: traceHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		req.From = args[0]
		req.WatchSeconds = int(watch.Seconds())
		targets, err := traceTargets(args[1], req.Protocol, func(name string) bool {
			found, _ := c.FindEndpoints(cmd.Context(), name) // the trace reports errors
			return name != "" && len(found) > 0
		})
		if err != nil {
			return err
		}
		return p.traceAll(cmd.Context(), c, req, targets, form)
	})
	cmd.Flags().StringVar(&req.Protocol, "proto", "", "protocol: tcp, udp or icmp")
	cmd.Flags().BoolVarP(&req.IPv6, "ipv6", "6", false, "use the IPv6 addresses of endpoints and domain names")
	cmd.Flags().DurationVar(&watch, "watch", 0, "send nothing, and wait this long for a packet")
	cmd.Flags().Lookup("watch").NoOptDefVal = "10s"
	cmd.Flags().VarP(&form, "output", "o", "output format")
	return cmd
}

// traceAll prints a trace for each target and each of its replicas.
func (p *Program) traceAll(
	ctx context.Context, c *client.Client, req specapi.TraceRequest, targets []traceTarget, form output,
) error {
	passes := true
	separator := ""
	for _, target := range targets {
		req.To = target.String()
		req.Protocol = target.protocol
		for _, one := range traceReplicas(ctx, c, req) {
			out, err := p.traceOne(ctx, c, one, target)
			if err != nil {
				return err
			}
			fmt.Fprint(p.Stdout, separator)
			separator = map[output]string{"table": "\n", "wide": "\n", "yaml": "---\n"}[form]
			err = p.print(form, out, func(w io.Writer) {
				fmt.Fprintln(w, quote.Line(traceAnswer(one, out)))
				showTrace(w, out)
			})
			if err != nil {
				return err
			}
			passes = passes && out.Verdict == specapi.Passes
		}
	}
	if !passes {
		return subcmd.Exit(subcmd.ExitDiffers, nil)
	}
	return nil
}

func (p *Program) traceOne(
	ctx context.Context, c *client.Client, req specapi.TraceRequest, target traceTarget,
) (specapi.TraceReply, error) {
	if target.isLocal {
		return traceLocalhost(ctx, c, req.From, target)
	}
	defer p.working()()
	return c.Trace(ctx, req)
}

// traceAnswer returns the first line. It lacks the arrow and the capitals by which scripts find the other lines.
func traceAnswer(req specapi.TraceRequest, x specapi.TraceReply) string {
	action := "reach " + req.To
	switch x.Protocol {
	case "icmp":
		action = "ping " + req.To
	case "udp":
		action += "/udp"
	}
	switch x.Verdict {
	case specapi.Passes:
		has := func(reason endpoint.Reason) bool {
			return slices.ContainsFunc(x.Stations, func(hop specapi.TraceStation) bool { return hop.Reason == reason })
		}
		if has(specapi.ChecksSNI) {
			action += ", with a check of the TLS server name"
		}
		if has(specapi.ChecksHost) {
			action += ", with a check of the HTTP Host"
		}
		if x.Reason == specapi.Answered || x.Reason == specapi.PortForwarded {
			return fmt.Sprintf("yes: %s may %s (%s)", req.From, action, x.Because)
		}
		return fmt.Sprintf("allowed: %s may %s (%s)", req.From, action, x.Because)
	case specapi.Dropped:
		return fmt.Sprintf("no: %s cannot %s (%s)", req.From, action, x.Because)
	}
	return fmt.Sprintf("unknown: whether %s can %s (%s)", req.From, action, x.Because)
}

// maxTraces limits the packets that one command sends for replicas.
const maxTraces = 16

// traceReplicas returns a request for each pair of replicas. If there are too many, or if trace
// only watches, the name stays and mknetd asks for an address.
func traceReplicas(ctx context.Context, c *client.Client, req specapi.TraceRequest) (each []specapi.TraceRequest) {
	ends := func(text string) (all []string) {
		name, port, hasPort := specapi.CutPort(text)
		found, _ := findAll(ctx, c, name) // the trace reports errors
		if len(found) < 2 || oneContainer(found) {
			return []string{text}
		}
		for _, ep := range found {
			one := ep.Generation.String() // mknetd says that it has no such address
			if ip := ep.IP(req.Family()); !ip.IsZero() {
				one = ip.Address.String()
			}
			if hasPort {
				one = net.JoinHostPort(one, port)
			}
			all = append(all, one)
		}
		return all
	}
	senders, receivers := ends(req.From), ends(req.To)
	if n := len(senders) * len(receivers); n == 1 || n > maxTraces || req.WatchSeconds > 0 {
		return []specapi.TraceRequest{req}
	}
	host := func(end string) string { name, _, _ := specapi.CutPort(end); return name }
	for _, req.From = range senders {
		for _, req.To = range receivers {
			if host(req.From) != host(req.To) {
				each = append(each, req)
			}
		}
	}
	return each
}

// marks make the dropping hop easy to find.
var marks = map[specapi.Outcome]string{specapi.Passes: "ok", specapi.Dropped: "DROP", specapi.Unknown: "?"}

func showTrace(w io.Writer, x specapi.TraceReply) {
	to := "(no address)" // of a domain name
	if x.To.IsValid() {
		to = x.To.String()
	}
	port := ""
	if x.Port != 0 {
		port = fmt.Sprintf(" port %d", x.Port)
	}
	fmt.Fprintf(w, "%s -> %s %s%s\n", x.From, to, x.Protocol, port)
	answer := false
	for _, s := range x.Stations {
		if s.Answer && !answer {
			answer = true
			fmt.Fprintln(w, "and its answer")
		}
		fmt.Fprintf(w, "  %-4s  %s: %s\n", marks[s.Outcome], quote.Line(s.Object), quote.Line(s.Why))
		if s.Inspect != "" {
			fmt.Fprintf(w, "          $ %s\n", s.Inspect)
		}
	}
	fmt.Fprintf(w, "%s: %s\n", strings.ToUpper(string(x.Verdict)), quote.Line(x.Because))
}
