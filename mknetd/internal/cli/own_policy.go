package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/jobports"
	"mknet/mknetd/internal/subcmd"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const policySetHelp = `Set replaces the policy of one endpoint. If it succeeds, the policy is stored and
enforced, also for open connections. The file has the spec of a SecurityGroup:

  egressDefault: reject
  egress:
  - {to: [{domain: example.org}], protocol: tls, ports: [{port: 443}]}

The rules add to the endpoint's SecurityGroups. Without an ingress rule in any of them,
the endpoint accepts no connection. NetworkACLs and cluster policies still apply.

With --network the file has a LIST, as for allow. The network then enforces that list.
`

func (p *Program) policySet() *cobra.Command {
	var paths []string
	cmd := asking(&cobra.Command{
		Use: "set NAME -f FILE", Short: "give one endpoint a policy of its own, or a --network a list", Args: cobra.ExactArgs(1), Long: policySetHelp + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		if len(paths) != 1 {
			return errors.New("name one file with the policy: mknetd policy set NAME -f FILE")
		}
		if forNetwork(cmd) {
			f := listFlags{options: allowlist.Options{Host: true}, paths: paths, mayBeEmpty: true}
			return p.editNetwork(cmd, c, f, nil)
		}
		own, err := readOwnPolicy(cmd.InOrStdin(), paths[0])
		if err != nil {
			return p.changed(paths[0], specapi.PolicyChange{}, err)
		}
		return eachLink(cmd.Context(), c, args[0], func(ep endpoint.Endpoint) error {
			out, err := c.SetEndpointPolicy(cmd.Context(), ep.Generation, own)
			if err = p.changed(paths[0], out, err); err == nil {
				p.noteEnd(ep)
				p.notePortsStay(cmd.Context(), c, ep)
			}
			return err
		})
	})
	cmd.Flags().StringArrayVarP(&paths, "filename", "f", nil, "file with the policy, - for standard input")
	return orNetwork(cmd)
}

func readOwnPolicy(stdin io.Reader, path string) (endpoint.Policy, error) {
	text, err := readLimited(stdin, path)
	if err != nil {
		return "", err
	}
	own, err := policy.ParseOwn(text)
	if faults, ok := errors.AsType[*policy.Error](err); ok {
		return "", &specapi.Error{Code: specapi.InvalidArgument, Details: faults.Lines()}
	}
	text, err = json.Marshal(own.Spec)
	return endpoint.Policy(text), err
}

func (p *Program) policyShow() *cobra.Command {
	form := output("yaml")
	cmd := asking(&cobra.Command{
		Use: "show NAME", Short: "print an endpoint's own policy, or a --network's list", Args: cobra.ExactArgs(1),
		Long: "Show prints the policy in a form that set takes again. If replicas share the NAME,\nyou see the policy of each. A job's open ports of localhost follow as a comment.\n" + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		if forNetwork(cmd) {
			return p.showNetwork(cmd, c, form)
		}
		found, err := findAll(cmd.Context(), c, args[0])
		if err != nil {
			return err
		}
		if len(found) > 1 {
			return p.showPolicies(form, args[0], found)
		}
		own, err := c.EndpointPolicy(cmd.Context(), found[0].Generation)
		if err != nil {
			return err
		}
		if form != "json" {
			form = "yaml"
		}
		if err := p.print(form, own, nil); err != nil {
			return err
		}
		p.showPorts(cmd.Context(), c, found[0], form)
		return nil
	})
	cmd.Flags().VarP(&form, "output", "o", "form of the output")
	return orNetwork(cmd)
}

func (p *Program) policyRemove() *cobra.Command {
	cmd := asking(&cobra.Command{
		Use: "remove NAME", Short: "remove an endpoint's own policy, or a --network's changes", Args: cobra.ExactArgs(1),
		Long: `Remove restores the policy with which the endpoint started: the list of a job or a
container, or the key "policy" of its CNI configuration. If it started without one, only
the policy documents remain. If none of them applies, the endpoint is open.

With --network it restores the options with which that network was made.
` + exitHelp,
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		if forNetwork(cmd) {
			return p.changeNetwork(cmd, c, nil)
		}
		return eachLink(cmd.Context(), c, args[0], func(ep endpoint.Endpoint) error {
			out, err := c.RemoveEndpointPolicy(cmd.Context(), ep.Generation)
			if err = p.changed(args[0], out, err); err == nil && ep.BasePolicy != "" {
				fmt.Fprintf(p.Stderr, "mknetd: note: the endpoint has the policy of its network %s again\n", ep.Network)
				p.notePortsStay(cmd.Context(), c, ep)
			}
			return err
		})
	})
	return orNetwork(cmd)
}

// portsOf returns no ports for an endpoint that cannot tell them, such as a job of an older release.
func (p *Program) portsOf(ctx context.Context, c *client.Client, ep endpoint.Endpoint) specapi.LocalPorts {
	if !isJob(ep) {
		return specapi.LocalPorts{}
	}
	ports, err := c.LocalPorts(ctx, ep.Generation)
	if specapi.CodeOf(err) == specapi.Unavailable {
		p.Warn("cannot list the ports of localhost: " + subcmd.Message(err))
	}
	return ports
}

// showPorts keeps standard output a policy that set takes.
func (p *Program) showPorts(ctx context.Context, c *client.Client, ep endpoint.Endpoint, form output) {
	w, prefix := p.Stdout, "#"
	if form == "json" {
		w, prefix = p.Stderr, "mknetd: note:"
	}
	ports := p.portsOf(ctx, c, ep)
	if !jobports.IsEmpty(ports) {
		fmt.Fprintln(w, prefix, "ports of localhost:", jobports.Words(ports))
	}
	if len(ports.Automatic) > 0 {
		fmt.Fprintln(w, prefix, "-p auto publishes now:", strings.Trim(fmt.Sprint(ports.Automatic), "[]"))
	}
}

// notePortsStay is for a command's new policy. A child's ports need rules, so they close with them.
func (p *Program) notePortsStay(ctx context.Context, c *client.Client, ep endpoint.Endpoint) {
	if ep.Network != nodepolicy.RunNetwork {
		return
	}
	if ports := p.portsOf(ctx, c, ep); !jobports.IsEmpty(ports) {
		fmt.Fprintln(p.Stderr, "mknetd: note: these ports stay open until mknetd policy revoke:", jobports.Words(ports))
	}
}

// replicaPolicy is the own policy of one of several endpoints with the same name.
type replicaPolicy struct {
	Endpoint string          `json:"endpoint"`
	Policy   endpoint.Policy `json:"policy,omitempty"`
}

// showPolicies prints a YAML document for each replica, or a JSON list.
func (p *Program) showPolicies(form output, name string, replicas []endpoint.Endpoint) error {
	if !slices.ContainsFunc(replicas, func(ep endpoint.Endpoint) bool { return ep.Policy != "" }) {
		return specapi.Errorf(specapi.NotFound, "none of the %d endpoints named %q has a policy of its own (`mknetd endpoints -o wide` shows their documents)", len(replicas), name)
	}
	var list []replicaPolicy
	for i, label := range labels(replicas) {
		list = append(list, replicaPolicy{label, replicas[i].Policy})
	}
	if form == "json" {
		return p.print(form, list, nil)
	}
	for _, r := range list {
		if r.Policy == "" {
			fmt.Fprintf(p.Stdout, "# %s has no policy of its own\n", r.Endpoint)
			continue
		}
		fmt.Fprintf(p.Stdout, "--- # %s\n", r.Endpoint)
		if err := p.print("yaml", r.Policy, nil); err != nil {
			return err
		}
	}
	return nil
}
