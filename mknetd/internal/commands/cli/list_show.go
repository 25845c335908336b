package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/localports"
	"mknet/spec/allowlist"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

const showHelp = `For an endpoint, show prints the policy that mknetd has compiled from the allow list,
with the list as a comment above it. For a --network, it prints only the entries.
With -o list, it prints the entries and who added each. You can pass each format to
policy set or run -f, but the policy format omits the localhost ports.
If replicas share the NAME, you see the policy of each.
`

// listOutput is the flag -o with one more form.
type listOutput struct{ output }

const asList output = "list"

func (o *listOutput) Set(form string) error {
	if output(form) == asList {
		o.output = asList
		return nil
	}
	return o.output.Set(form)
}

func (o *listOutput) Type() string { return o.output.Type() + "|" + string(asList) }

func (p *Program) policyShow() *cobra.Command {
	form := listOutput{"yaml"}
	cmd := asking(&cobra.Command{
		Use:   "show NAME",
		Short: "print the allow list or policy of an endpoint or network",
		Long:  showHelp + exitHelp,
		Args:  cobra.ExactArgs(1),
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		if forNetwork(cmd) {
			return p.showNetwork(cmd, c, form.output)
		}
		found, err := findAll(cmd.Context(), c, args[0])
		if err != nil {
			return err
		}
		if len(found) > 1 && (form.output != asList || !oneContainer(found)) {
			return p.showReplicas(cmd.Context(), c, form.output, args[0], found)
		}
		if _, err := c.EndpointPolicy(cmd.Context(), found[0].Generation); err != nil {
			p.noteInheritance(found[0])
			return err
		}
		return p.showOwn(cmd.Context(), c, found[0], form.output)
	})
	cmd.Flags().VarP(&form, "output", "o", "output format")
	return orNetwork(cmd)
}

func (p *Program) showOwn(ctx context.Context, c *client.Client, ep endpoint.Endpoint, form output) error {
	list, err := c.EndpointList(ctx, ep.Generation)
	if err != nil {
		return err
	}
	p.noteInheritance(ep)
	ports := p.portLines(ctx, c, ep)
	own := lists.Shown(ep.Policy, list)
	switch form {
	case asList:
		return p.printList(list, ports)
	case "json":
		for _, line := range ports {
			p.Note(line)
		}
		return p.print(form, own, nil)
	}
	if ep.List != "" && len(list.Entries)+len(list.Needed)+len(list.Withheld) > 0 {
		p.printLines("# ", listLines(list))
	}
	err = p.printPolicy(own)
	p.printLines("# ", ports)
	return err
}

// noteInheritance says what the endpoints have inherited, beside the output that scripts read.
func (p *Program) noteInheritance(list ...endpoint.Endpoint) {
	for _, ep := range list {
		for _, line := range lists.Inheritance(ep) {
			p.Note(line)
		}
	}
}

// printPolicy prints a policy as YAML. The denials stand on one line, which scripts read.
func (p *Program) printPolicy(own endpoint.Policy) error {
	var keys map[string]json.RawMessage
	_ = json.Unmarshal([]byte(own), &keys) // a policy is an object
	if keys["deny"] == nil {
		return p.print("yaml", own, nil)
	}
	fmt.Fprintf(p.Stdout, "deny: %s\n", keys["deny"])
	delete(keys, "deny")
	if len(keys) == 0 {
		return nil
	}
	return p.print("yaml", keys, nil)
}

// printList prints a file for -f.
func (p *Program) printList(list specapi.List, comments []string) error {
	if list.Policy != "" {
		if err := p.printPolicy(lists.RulesOf(list)); err != nil {
			return err
		}
	}
	p.printLines("", listLines(list))
	p.printLines("# ", comments)
	return nil
}

func (p *Program) printLines(prefix string, lines []string) {
	for _, line := range lines {
		fmt.Fprintln(p.Stdout, prefix+strings.TrimPrefix(line, prefix))
	}
}

func listLines(list specapi.List) []string {
	lines := []string{allowlist.ModeLine + list.Mode}
	width := 0
	for _, e := range list.Entries {
		width = max(width, min(len(e.Entry), 40))
	}
	for _, e := range list.Entries {
		lines = append(lines, fmt.Sprintf("%-*s # %s", width, e.Entry, e.Note))
	}
	return append(lines, lackingLines(list)...)
}

func lackingLines(list specapi.List) (lines []string) {
	for _, entry := range list.Needed {
		if list.Mode == specapi.ListLearn {
			lines = append(lines, entry+" # learned")
		} else {
			lines = append(lines, "# would be denied: "+entry)
		}
	}
	for _, e := range list.Withheld {
		lines = append(lines, allowlist.Withheld(e.Entry, e.Note))
	}
	for _, e := range list.Uses {
		lines = append(lines, useLine(e))
	}
	return lines
}

func useLine(e specapi.ListEntry) string { return "# " + e.Entry + ": " + quote.Line(e.Note) }

// portLines has nothing for an endpoint that cannot tell its ports.
func (p *Program) portLines(ctx context.Context, c *client.Client, ep endpoint.Endpoint) (lines []string) {
	if !lists.IsJob(ep) {
		return nil
	}
	ports, err := c.LocalPorts(ctx, ep.Generation)
	if specapi.CodeOf(err) == specapi.Unavailable {
		p.Warn("cannot list the ports of localhost: " + subcmd.Message(err))
	}
	if !localports.IsEmpty(ports) {
		lines = append(lines, "ports of localhost: "+localports.Words(ports))
	}
	if len(ports.Automatic) > 0 {
		lines = append(lines, "-p auto publishes now: "+strings.Trim(fmt.Sprint(ports.Automatic), "[]"))
	}
	return lines
}

// replicaMark begins the YAML document of one replica.
const replicaMark = "--- # "

// replicaPolicy is the own policy of one of several endpoints with the same name.
type replicaPolicy struct {
	Endpoint string          `json:"endpoint"`
	Policy   endpoint.Policy `json:"policy,omitempty"`
}

// showReplicas prints a YAML document for each replica, or a JSON list.
func (p *Program) showReplicas(
	ctx context.Context, c *client.Client, form output, name string, replicas []endpoint.Endpoint,
) error {
	if !slices.ContainsFunc(replicas, func(ep endpoint.Endpoint) bool { return ep.Policy != "" }) {
		return specapi.Errorf(specapi.NotFound, "none of the %d endpoints named %q has a policy of its own "+
			"(`mknetd endpoints -o wide` shows their documents)", len(replicas), name)
	}
	var list []replicaPolicy
	for i, label := range labels(replicas) {
		list = append(list, replicaPolicy{label, replicas[i].Policy})
	}
	if form == "json" {
		for i, ep := range replicas {
			described, err := c.EndpointList(ctx, ep.Generation)
			if err != nil {
				return err
			}
			list[i].Policy = lists.Shown(ep.Policy, described)
		}
		return p.print(form, list, nil)
	}
	for i, r := range list {
		if r.Policy == "" {
			fmt.Fprintf(p.Stdout, "# %s has no policy of its own\n", r.Endpoint)
			continue
		}
		fmt.Fprintln(p.Stdout, replicaMark+r.Endpoint)
		if err := p.showOwn(ctx, c, replicas[i], form); err != nil {
			return err
		}
	}
	return nil
}

// showNetwork names the writers only with -o list, because scripts read its default form.
func (p *Program) showNetwork(cmd *cobra.Command, c *client.Client, form output) error {
	list, err := c.NetworkList(cmd.Context(), networkOf(cmd))
	if err != nil {
		return err
	}
	if cmd.Flags().Changed("output") && form.isData() {
		return p.print(form, list, nil)
	}
	if list.Mode == "" && list.Deny == "" {
		return specapi.Errorf(specapi.NotFound, "network %q has no list, so it is open", networkOf(cmd))
	}
	p.WarnOfReply(list.Warnings, list.Reasons)
	if form == asList || list.Mode == "" {
		return p.printList(list, nil)
	}
	lines := []string{allowlist.ModeLine + list.Mode}
	if list.Changed {
		lines = append(lines, "# changed: the network's options have another list")
	}
	for _, e := range list.Entries {
		lines = append(lines, e.Entry)
	}
	p.printLines("", append(lines, lackingLines(list)...))
	return nil
}
