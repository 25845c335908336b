package cli

import (
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"

	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/subcmd"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const revokeHelp = `Revoke is the inverse of allow. It also removes entries with which a job started:

  mknetd policy revoke agent example.org localhost:5432 -p 3000

Open connections end, and the addresses that a name has opened close. Without its last
entry, the endpoint reaches nothing. If an entry is not in the policy, or a wildcard or
a SecurityGroup would keep it open, revoke fails and changes nothing. If you revoke a
job's wildcard, the matching names of /etc/hosts close too.

`

func (p *Program) policyRevoke() *cobra.Command {
	f := listFlags{options: allowlist.Options{Host: true, Idle: true}}
	cmd := asking(&cobra.Command{
		Use:   "revoke NAME LIST...",
		Short: "take names or ports away from one endpoint or --network",
		Long:  revokeHelp + subcmd.ListHelp + exitHelp,
		Args:  cobra.MinimumNArgs(1),
	}, func(cmd *cobra.Command, c *client.Client, args []string) error {
		if forNetwork(cmd) {
			return p.editNetwork(cmd, c, f, args)
		}
		change, err := f.read(cmd, args[1:])
		if err != nil {
			return err
		}
		links, err := linksToNarrow(cmd.Context(), c, args[0], change)
		if err != nil {
			return err
		}
		for _, link := range links {
			out, err := link.revoke(cmd.Context(), c)
			if err := p.changed(args[0], out, err); err != nil {
				return err
			}
		}
		return nil
	})
	f.register(cmd.Flags(), "stop publishing this `PORT` of a job, written as for allow")
	return orNetwork(cmd)
}

// narrowing has the entries that one endpoint loses.
type narrowing struct {
	ep endpoint.Endpoint
	listChange
}

// linksToNarrow tries the rules on a copy of each policy, because reset connections cannot be undone.
// mknetd checks them again under its lock.
func linksToNarrow(ctx context.Context, c *client.Client, name string, change listChange) ([]narrowing, error) {
	var all []narrowing
	err := eachLink(ctx, c, name, func(ep endpoint.Endpoint) error {
		spec, err := ownSpec(ep)
		if err != nil {
			return err
		}
		link := narrowing{ep, change}
		switch {
		case isJob(ep):
			link.rules = slices.Concat(change.rules, takenFromHosts(spec, change.rules))
		case len(change.ports.Published) > 0:
			return errNoJob(ep)
		default: // releases up to 0.5 have stored localhost:PORT as a rule
			link.listChange = listChange{rules: change.allRules()}
		}
		if _, _, err := allowlist.Revoke(spec, link.rules, links.Siblings(ep)...); err != nil && len(link.rules) > 0 {
			return specapi.Errorf(specapi.FailedPrecondition, "%v", err)
		}
		all = append(all, link)
		return nil
	})
	return all, err
}

// takenFromHosts returns the rules that a job has only because a wildcard matches a name of /etc/hosts.
func takenFromHosts(spec policy.SecurityGroupSpec, rules []policy.GroupEgress) (taken []policy.GroupEgress) {
	held := allowlist.Grants(spec.Egress...)
	expanded, _ := withHostsFile(rules)
	for _, rule := range expanded {
		for _, g := range allowlist.Grants(rule) {
			same := func(other allowlist.Grant) bool { return other.Peer == g.Peer && other.Opens(g) }
			if g.Peer.Address.IsValid() && slices.ContainsFunc(held, same) {
				rule.To = []policy.Peer{{Domain: g.Peer.Domain}}
				taken = append(taken, rule)
			}
		}
	}
	return taken
}

func (n narrowing) revoke(ctx context.Context, c *client.Client) (out specapi.PolicyChange, err error) {
	if !n.hasPorts() {
		return sendRules(ctx, c.NarrowEndpointPolicy, n.ep, n.rules)
	}
	if err := c.RevokeLocalPorts(ctx, n.ep.Generation, n.ports); err != nil {
		return out, err
	}
	out, err = sendRules(ctx, c.NarrowEndpointPolicy, n.ep, n.rules)
	if err != nil {
		_, undo := c.OpenLocalPorts(ctx, n.ep.Generation, n.ports)
		return out, errors.Join(err, undo)
	}
	out.Results = ownResult(n.ep, policydir.Changed)
	return out, nil
}
