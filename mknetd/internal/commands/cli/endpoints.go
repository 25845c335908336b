package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/commands/doctor"
	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/records"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

const endpointsHelp = `Endpoints lists the child kernels, micro-VMs, pods, containers and jobs of this host.
With a NAME you see one endpoint, with its policies, its counters, and the ip and
iptables commands that show it. -o yaml prints its whole record.

NAME is the name of a job or a pod, a container ID or an address. It may also be a
prefix of a hexadecimal container ID or of a generation, the endpoint's unique ID.
If replicas share the NAME, you see them in a wide table.

SHIM says whether mk-shim carries the packets of a child kernel:
  connected   packets pass
  connecting  the child does not answer
  offline     the child answers, but has no network: mk-agent cannot configure its link
  joining     a child is bound, and mk-shim has not attached yet
  alive       mk-shim runs, but its status socket is out of reach
  hangs       mk-shim does not answer
  dead        mk-shim has exited
  unknown     this command has another PID namespace or /proc than mknetd
  parked      the runtime has unbound the child on purpose
  unbound     no child has used the endpoint yet
With a NAME, "offline" has the cause and the text that the shim has reported.

With -o wide, GUEST is yes if a VMM has the TAP open, a borrowed device has a link, or
the child answers mk-shim. It is ? if the command cannot tell, for example without root.
POLICY lists the documents that apply, and "own" for the endpoint's own policy. It leaves
out the policies of a cluster.

PORTS has those that mknetd has published for a child, for Docker or for podman 5.
`

func (p *Program) endpointsCommand() *cobra.Command {
	form := output("table")
	var filter endpointFilter
	cmd := asking(&cobra.Command{
		Use: "endpoints [NAME]", Short: "list the endpoints, or show one", Args: cobra.MaximumNArgs(1), Long: endpointsHelp + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		if err := filter.check(); err != nil {
			return err
		}
		if len(args) == 0 {
			list, err := c.Endpoints(cmd.Context(), filter.Filter)
			if err != nil {
				return err
			}
			return p.listEndpoints(cmd.Context(), c, list, filter, form)
		}
		list, err := findAll(cmd.Context(), c, args[0])
		switch {
		case err != nil:
			return err
		case len(list) == 1 && form != "wide":
			return p.showEndpoint(cmd.Context(), c, list[0], form)
		case form == "table":
			form = "wide"
		}
		return p.listEndpoints(cmd.Context(), c, list, filter, form)
	})
	flags := cmd.Flags()
	form.register(cmd)
	flags.StringVar(&filter.name, "name", "", "filter by name, or a pattern such as 'web-*'")
	flags.StringVar(&filter.namespace, "namespace", "", "filter by Kubernetes or Nomad namespace")
	flags.StringVar((*string)(&filter.mode), "mode", "", "filter by mode: veth, multikernel, tap or netdev")
	flags.StringVar(&filter.policy, "policy", "", "filter by policy: a document's name, own or none")
	flags.StringVar(&filter.guest, "guest", "", "filter children and micro-VMs by the column GUEST: yes or no")
	flags.StringVar(&filter.Network, "network", "", "filter by network")
	flags.StringVar(&filter.SandboxID, "sandbox", "", "filter by the bound sandbox ID")
	flags.StringVar((*string)(&filter.State), "state", "", "filter by state, such as READY")
	return cmd
}

// shown is an endpoint with its counters.
type shown struct {
	endpoint.Endpoint
	Shim        string              `json:"shim"`
	Offline     specapi.Offline     `json:"offline,omitzero"`
	Policies    []string            `json:"policies,omitempty"`
	Connections int                 `json:"connections"` // opened through the host, see connectionLimit
	Traffic     *specapi.Traffic    `json:"traffic,omitempty"`
	Counters    *specapi.Counters   `json:"counters,omitempty"` // from mk-shim
	Path        []specapi.PathCount `json:"path,omitempty"`     // from a pod's eBPF programs
	ReportedAt  *time.Time          `json:"countersReportedAt,omitempty"`

	KernelArgument string       `json:"kernelArgument,omitempty"`
	Inspect        []inspection `json:"inspect"`
}

func (p *Program) showEndpoint(ctx context.Context, c *client.Client, ep endpoint.Endpoint, form output) error {
	one := shown{Endpoint: ep, KernelArgument: ep.KernelArgument()}
	shim := doctor.New().Shim(ctx, c, ep)
	one.Shim = shim.State
	one.Offline = shim.Offline
	count, err := conntrack.Count()
	if err != nil {
		return err
	}
	for _, addr := range ep.Addresses() {
		one.Connections += count[addr]
	}
	if traffic, err := c.Usage(ctx, ep.Generation); err == nil { // an endpoint with a damaged record has none
		one.Traffic = &traffic
	}
	rep, err := c.Counters(ctx, ep.Generation)
	switch {
	case specapi.CodeOf(err) == specapi.NotFound: // the shim has not reported yet
	case err != nil:
		return err
	case len(rep.Path) > 0:
		one.Path = slices.DeleteFunc(rep.Path, func(c specapi.PathCount) bool { return c.Packets == 0 })
		one.ReportedAt = &rep.ReportedAt
	default:
		one.Counters, one.ReportedAt = &rep.Counters, &rep.ReportedAt
	}
	policies, err := c.PoliciesByAddress(ctx)
	if err != nil {
		return err
	}
	one.Policies = policies[ep.Address]
	one.Inspect, err = inspections(ctx, c, ep)
	if err != nil {
		return err
	}
	if form == "table" {
		defer p.noteInheritance(ep)
		return one.writeSummary(p.Stdout)
	}
	return p.print(form, one, nil)
}

// listEndpoints sorts only tables. JSON and YAML have the order of the API.
func (p *Program) listEndpoints(ctx context.Context, c *client.Client, list []endpoint.Endpoint, filter endpointFilter, form output) (err error) {
	facts := endpointFacts{doctor: doctor.New(), client: c}
	if form == "wide" || filter.policy != "" {
		if facts.documents, err = c.PoliciesByAddress(ctx); err != nil {
			return err
		}
	}
	list = slices.DeleteFunc(list, func(ep endpoint.Endpoint) bool { return !filter.selects(ctx, ep, facts) })
	if form == "table" || form == "wide" {
		defer p.noteInheritance(list...)
	}
	return p.print(form, specapi.EndpointList{Endpoints: list}, func(w io.Writer) {
		sortByName(list)
		fmt.Fprint(w, "NAME\tADDRESS\tSTATE\tSHIM\tGENERATION")
		if form == "wide" {
			fmt.Fprint(w, "\tMODE\tNETWORK\tPOLICY\tAGE\tGUEST\tCONTAINER")
		}
		ipv6 := form == "wide" && slices.ContainsFunc(list, endpoint.Endpoint.DualStack)
		if ipv6 { // last, so that the other columns keep their places
			fmt.Fprint(w, "\tIPV6")
		}
		ports := slices.ContainsFunc(list, func(ep endpoint.Endpoint) bool { return len(ep.Ports) > 0 })
		if ports {
			fmt.Fprint(w, "\tPORTS")
		}
		fmt.Fprintln(w)
		for _, ep := range list {
			shim := facts.shim(ctx, ep)
			name := records.Name(ep)
			if form == "wide" {
				name = wholeName(ep)
			} else if len(name) > 28 {
				name = name[:25] + "..."
			}
			cells := []any{name, ep.Address, ep.Status(), shim, ep.Generation.Short()}
			if form == "wide" {
				age := roughly(time.Since(ep.CreatedAt))
				cells = append(cells, ep.Mode, ep.Network, facts.policyText(ep), age)
				cells = append(cells, guestOf(ctx, ep, shim), ep.ContainerID)
			}
			if ipv6 && ep.DualStack() {
				cells = append(cells, ep.IPv6.Address)
			} else if ipv6 {
				cells = append(cells, "-")
			}
			if ports {
				cells = append(cells, portsText(ep.Ports))
			}
			writeRow(w, cells...)
		}
	})
}

func portsText(ports []string) string {
	const most = 4
	if len(ports) > most {
		ports = append(ports[:most:most], "...")
	}
	return cmp.Or(strings.Join(ports, ","), "-")
}
