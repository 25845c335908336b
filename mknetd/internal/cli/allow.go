package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/containers"
	"mknet/mknetd/internal/kernel/links"
	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/denylist"
	"mknet/mknetd/internal/policy/jobports"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/subcmd"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const allowHelp = `Allow adds to the endpoint's own policy. Without one, the endpoint gets a policy that
rejects all else. Concurrent calls are safe. For a job of run or child run, it
also opens ports of localhost, in both directions:

  mknetd policy allow agent example.org localhost:5432 -p 3000

With --network it adds to the list of a network of Docker or podman, for all its containers:

  mknetd policy allow --network jobs example.org

`

func (p *Program) policyAllow() *cobra.Command {
	f := listFlags{options: allowlist.Options{Host: true, Running: true}}
	cmd := asking(&cobra.Command{
		Use:   "allow NAME LIST...",
		Short: "let one endpoint or --network reach more domain names",
		Long:  allowHelp + subcmd.ListHelp + exitHelp,
		Args:  cobra.MinimumNArgs(1),
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		if forNetwork(cmd) {
			return p.editNetwork(cmd, c, f, args)
		}
		if err := subcmd.CheckNoFile(args[1:]); err != nil {
			return fmt.Errorf("%w, or use -f", err)
		}
		change, err := f.read(cmd, args[1:])
		if err != nil {
			return err
		}
		p.Warn(change.warnings...)
		return eachLink(cmd.Context(), c, args[0], func(ep endpoint.Endpoint) error {
			out, err := p.allowLink(cmd.Context(), c, ep, change)
			err = p.changed(args[0], out, err)
			if err == nil && ep.Policy == "" {
				p.noteEnd(ep)
			}
			return err
		})
	})
	cmd.Flags().BoolVar(&f.options.Private, "private", false, subcmd.PrivateHelp)
	f.register(cmd.Flags(), "let the host's localhost reach this TCP `PORT` of a job, as for run; also auto")
	return orNetwork(cmd)
}

// allowLink opens all entries for one endpoint, or none.
func (p *Program) allowLink(
	ctx context.Context, c *client.Client, ep endpoint.Endpoint, change listChange,
) (out specapi.PolicyChange, err error) {
	if err := checkOpens(ep, change); err != nil {
		return out, err
	}
	if isJob(ep) {
		change.rules, err = p.rulesForJob(ep, change.rules)
	}
	var opened specapi.LocalPorts
	if err == nil && change.hasPorts() {
		opened, err = c.OpenLocalPorts(ctx, ep.Generation, change.ports)
	}
	if err != nil {
		return out, err
	}
	out, err = sendRules(ctx, c.WidenEndpointPolicy, ep, change.rules)
	if jobports.IsEmpty(opened) {
		return out, err
	}
	if err != nil {
		return out, errors.Join(err, c.RevokeLocalPorts(ctx, ep.Generation, opened))
	}
	if ep.Network != nodepolicy.RunNetwork {
		p.NoteGateway(ep, opened.Localhost)
	}
	out.Results = ownResult(ep, policydir.Changed)
	return out, nil
}

// checkOpens refuses the entries for this host that would have no effect on an endpoint.
func checkOpens(ep endpoint.Endpoint, change listChange) error {
	if links.OfContainerEngine(ep) {
		if err := containers.RefuseHost(change.allRules()); err != nil {
			return err
		}
		spec, _ := ownSpec(ep) // mknetd has checked it
		if name := firstDenied(spec, change.rules); name != "" {
			return fmt.Errorf("the option deny of the container's network keeps %s closed", name)
		}
	}
	if !isJob(ep) && change.hasPorts() {
		return errNoJob(ep)
	}
	if isJob(ep) && containers.RefuseHost(change.rules) != nil {
		return errors.New("an entry names this host, which stays closed to a job. For a server of it, allow localhost:PORT")
	}
	return nil
}

// rulesForJob applies /etc/hosts, unless the job's policy has chosen another address for a name.
func (p *Program) rulesForJob(ep endpoint.Endpoint, rules []policy.GroupEgress) ([]policy.GroupEgress, error) {
	spec, err := ownSpec(ep)
	if err != nil {
		return nil, err
	}
	expanded, warnings := withHostsFile(rules)
	held := allowlist.Grants(spec.Egress...)
	if name := firstDenied(spec, rules); name != "" {
		return nil, fmt.Errorf("the job was started with --deny %s, which holds until it ends", name)
	}
	for _, g := range allowlist.Grants(expanded...) {
		differs := func(other allowlist.Grant) bool {
			chosen := other.Peer.Address
			return chosen.IsValid() && chosen != g.Peer.Address && policy.MatchDomain(other.Peer.Domain, g.Peer.Domain)
		}
		if g.Peer.Address.IsValid() && slices.ContainsFunc(held, differs) {
			return rules, nil
		}
	}
	p.Warn(warnings...)
	return expanded, nil
}

// firstDenied returns a wanted name that deny has given a dead address, which overrules each new rule.
func firstDenied(spec policy.SecurityGroupSpec, wanted []policy.GroupEgress) string {
	denied := denylist.In(spec)
	for _, g := range allowlist.Grants(wanted...) {
		if denied.HasName(g.Peer.Domain) {
			return g.Peer.Domain
		}
	}
	return ""
}

// noteEnd tells the operator if a restart would leave the endpoint without a policy.
func (p *Program) noteEnd(ep endpoint.Endpoint) {
	if ep.BasePolicy == "" && links.OfContainerEngine(ep) {
		p.Note("this policy ends when the container is removed. To begin closed, make its network with -o allow=LIST")
	} else if ep.BasePolicy == "" {
		p.Note(`this policy ends with the endpoint, also at a restart. To begin closed, give the network's CNI configuration the key "policy"`)
	}
}
