package cli

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/traits"
	"mknet/spec/allowlist"
	specapi "mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const allowHelp = `Allow adds entries to the endpoint's allow list. If the endpoint has no list yet, it
gets one that rejects everything else. Concurrent calls are safe. For a job of run or
child run, allow can also publish ports:

  mknetd policy allow agent example.org localhost:5432 -p 3000

For a runtime's child or micro-VM, -p opens a port at 127.0.0.1, unless you name another
address. It changes no other traffic, and fails if the port is taken:

  mknetd policy allow vm1 -p 5353:53/udp -p 0.0.0.0:8080:80

With --network it adds to the list of a network of Docker or podman, for all its containers:

  mknetd policy allow --network jobs example.org

`

const denyHelp = `Deny blocks entries, even if a wildcard, a SecurityGroup or a later entry allows them.
It needs no allow list, and does not affect other traffic. It closes open connections,
also those through a CNAME. An entry without a port covers all ports:

  mknetd policy deny agent telemetry.example.org 192.0.2.0/24:25
  mknetd policy revoke agent --deny telemetry.example.org

`

const revokeHelp = `Revoke is the inverse of allow. With --deny LIST or '!ENTRY' it removes denials. It also
removes entries with which the workload started:

  mknetd policy revoke agent example.org localhost:5432 -p 3000

Revoke closes open connections, and the resolved addresses of a name. Without its last
entry, the endpoint reaches nothing. If an entry is not in the list, or a wildcard or
a SecurityGroup would keep it open, revoke fails and changes nothing.

`

const setHelp = `Set replaces the allow list and the policy of one endpoint. It keeps the denials, and
if the file has only a list, also the ingress rules. It warns about what it keeps. When
set succeeds, the change is stored and enforced, also for open connections. The file
may contain any output of show, a LIST as for allow, or the spec of a SecurityGroup:

  egressDefault: reject
  egress:
  - {to: [{domain: example.org}], protocol: tls, ports: [{port: 443}]}

The rules add to the endpoint's SecurityGroups. Without an ingress rule in any of them,
the endpoint accepts no connection. NetworkACLs and cluster policies still apply.
A policy ends a list only if it says so, with egressDefault: allow.

With --network the file must have a LIST.
`

const removeHelp = `Remove undoes all changes by allow, deny, revoke, set, learn, audit and enforce. The
endpoint or network returns to its initial list and policy. If it started without them,
only the policy documents remain. If none of them applies, the endpoint is open.
`

const modesHelp = `An allow list has three modes. A change applies at once, and denials apply in all:

  mknetd policy learn NAME          allow every site
  mknetd policy audit NAME          the same, but only to try the list
  mknetd policy show NAME -o list   print the list, and the entries that it lacks
  mknetd policy enforce NAME        allow only the list; after learn, add these entries

For all containers of a network of Docker or podman, write --network NETWORK in place of NAME.
`

// listCommand is a command that changes a list.
type listCommand struct {
	*Program
	action         string
	options        allowlist.Options
	paths, publish []string
	denials        []string // of revoke
}

func (l *listCommand) command(use, short, long string, args cobra.PositionalArgs) *cobra.Command {
	l.options.Host = true
	return orNetwork(asking(&cobra.Command{Use: use, Short: short, Long: long + exitHelp, Args: args}, l.run))
}

func (l *listCommand) takeFiles(cmd *cobra.Command) {
	cmd.Flags().StringArrayVarP(&l.paths, "filename", "f", nil,
		"read a LIST from this `FILE`, or - for standard input; repeatable")
}

func (p *Program) policyAllow() *cobra.Command {
	l := &listCommand{Program: p, action: specapi.ListAllow, options: allowlist.Options{Running: true}}
	cmd := l.command("allow NAME LIST...", "add entries to the allow list of an endpoint or network",
		allowHelp+subcmd.ListHelp, cobra.MinimumNArgs(1))
	l.takeFiles(cmd)
	cmd.Flags().BoolVar(&l.options.Private, "private", false, subcmd.PrivateHelp)
	cmd.Flags().StringSliceVarP(&l.publish, "publish", "p", nil,
		"publish this `PORT` of a job or a child; takes the same forms as run -p")
	return cmd
}

func (p *Program) policyDeny() *cobra.Command {
	l := &listCommand{Program: p, action: specapi.ListAllow, options: allowlist.Options{Deny: true}}
	cmd := l.command("deny NAME LIST...", "deny names or addresses for an endpoint or network",
		denyHelp+subcmd.ListHelp, cobra.MinimumNArgs(1))
	l.takeFiles(cmd)
	return cmd
}

func (p *Program) policyRevoke() *cobra.Command {
	l := &listCommand{Program: p, action: specapi.ListRevoke, options: allowlist.Options{Idle: true}}
	cmd := l.command("revoke NAME LIST...", "remove entries or ports from an allow list",
		revokeHelp+subcmd.ListHelp, cobra.MinimumNArgs(1))
	l.takeFiles(cmd)
	cmd.Flags().StringSliceVarP(&l.publish, "publish", "p", nil, "stop publishing this `PORT`, written as for allow")
	cmd.Flags().StringArrayVar(&l.denials, "deny", nil, "remove the denials in this `LIST`; repeatable")
	return cmd
}

func (p *Program) policySet() *cobra.Command {
	l := &listCommand{Program: p, action: specapi.ListSet}
	cmd := l.command("set NAME -f FILE", "replace the allow list or policy of an endpoint or network",
		setHelp, cobra.ExactArgs(1))
	cmd.Flags().StringArrayVarP(&l.paths, "filename", "f", nil, "`FILE` with the list or policy, - for standard input")
	return cmd
}

func (p *Program) policyRemove() *cobra.Command {
	l := &listCommand{Program: p, action: specapi.ListRemove}
	return l.command("remove NAME", "reset an endpoint or network to its initial list and policy",
		removeHelp, cobra.ExactArgs(1))
}

func (p *Program) policyMode(mode, short string) *cobra.Command {
	l := &listCommand{Program: p, action: mode}
	return l.command(mode+" NAME", short, modesHelp, cobra.ExactArgs(1))
}

func (l *listCommand) run(cmd *cobra.Command, c *client.Client, args []string) error {
	name := ""
	if !forNetwork(cmd) {
		name = args[0]
		args = args[1:]
	}
	files, err := l.readFiles(cmd)
	if err != nil {
		return err
	}
	if l.action == specapi.ListSet && !forNetwork(cmd) {
		if byLink := splitReplicas(files[0]); len(byLink) > 1 {
			return l.setEach(cmd, c, name, byLink)
		}
	}
	in, err := l.read(cmd, args, files)
	if err != nil {
		return err
	}
	if forNetwork(cmd) {
		return l.changeNetwork(cmd, c, in)
	}
	return eachLink(cmd.Context(), c, name, func(ep endpoint.Endpoint) error {
		what := name
		if l.action == specapi.ListSet {
			what = l.paths[0]
		}
		return l.changed(what, specapi.PolicyChange{}, l.changeLink(cmd.Context(), c, ep, in))
	})
}

// setEach gives each endpoint with this name its own part of a file, after it has checked all parts.
func (l *listCommand) setEach(cmd *cobra.Command, c *client.Client, name string, byLink map[string][]byte) error {
	found, err := findAll(cmd.Context(), c, name)
	if err != nil {
		return err
	}
	inFile := slices.Sorted(maps.Keys(byLink))
	if !slices.Equal(inFile, slices.Sorted(slices.Values(labels(found)))) {
		return l.refuseFile(l.paths[0], fmt.Errorf("has the policies of %.80q, but the name means %.80q: keep one policy",
			inFile, labels(found)))
	}
	inputs := make([]lists.Input, len(found))
	for i, label := range labels(found) {
		inputs[i], err = l.read(cmd, nil, [][]byte{byLink[label]})
		if err != nil {
			return err
		}
	}
	for i, ep := range found {
		if err := l.changeLink(cmd.Context(), c, ep, inputs[i]); err != nil {
			return l.changed(l.paths[0], specapi.PolicyChange{}, err)
		}
	}
	return nil
}

func (l *listCommand) changeLink(ctx context.Context, c *client.Client, ep endpoint.Endpoint, in lists.Input) error {
	req := specapi.ListRequest{Action: l.action, Entries: in.Entries.Words(), Published: l.publish}
	if in.Policy != nil {
		req.Policy = lists.Text(in.Policy.Spec())
	}
	list, err := c.ChangeEndpointList(ctx, ep.Generation, req)
	if refused, ok := errors.AsType[*specapi.Error](err); ok && l.action != specapi.ListSet && len(refused.Details) == 0 &&
		refused.Code == specapi.InvalidArgument {
		return errors.New(refused.Message) // with the status for wrong arguments
	}
	if err != nil {
		return err
	}
	fmt.Fprintf(l.Stdout, "%s/%s %s\n", policy.OwnKey.Kind, ep.PodName(), list.Result)
	l.noteLearned(list, quote.Word(ep.PodName()))
	switch {
	case l.action == specapi.ListRemove && ep.BasePolicy != "" && !lists.IsJob(ep):
		l.Note("the endpoint has the policy of its network " + ep.Network + " again")
	case l.action == specapi.ListSet, l.action == specapi.ListAllow && ep.Policy == "":
		l.noteEnd(ep)
	case l.action == specapi.ListAllow && ep.Network == lists.ChildNetwork:
		l.NoteGateway(ep, in.Entries.HostPorts)
	}
	return nil
}

// noteLearned prints the rest of a reply. who names the list in a command.
func (l *listCommand) noteLearned(list specapi.List, who string) {
	if len(list.Needed) > 0 {
		fmt.Fprintf(l.Stderr, "mknetd: added to the list:\n  %s\n", strings.Join(list.Needed, "\n  "))
	}
	for _, e := range list.Uses {
		fmt.Fprintln(l.Stderr, "  "+useLine(e))
	}
	for _, e := range list.Withheld {
		l.Note(fmt.Sprintf("left out %s, because it %s. If you agree: mknetd policy allow %s %s",
			e.Entry, e.Note, who, quote.Word(e.Entry)))
	}
	l.WarnOfReply(list.Warnings, list.Reasons)
	if lists.AllowsAll(list.Mode) {
		l.Note("every site that is not denied stays open until: mknetd policy enforce " + who)
	}
}

// noteEnd tells the operator if the container's successor would have no policy.
func (p *Program) noteEnd(ep endpoint.Endpoint) {
	if ep.BasePolicy == "" && traits.Of(ep).SharesList {
		p.Note("this policy ends when the container is removed. To begin closed, make its network with -o allow=LIST")
	}
}
