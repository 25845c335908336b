package containers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"mknet/mknetd/internal/flows/suggest"
	"mknet/mknetd/internal/kernel/links"
	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// History passes on the flow records of a network's containers, also of ended ones.
type History func(ctx context.Context, network string, since time.Time, use func([]api.Flow)) error

// NetworkList returns the list of a network, and what its containers have needed beyond it.
func (s *Server) NetworkList(ctx context.Context, name string, history History) (api.List, error) {
	n, err := s.findNetwork(ctx, name)
	if err != nil {
		return api.List{}, err
	}
	s.loadList(n.key, &n.changedList)
	l, warnings := n.list()
	reply := n.describe(l)
	reply.Warnings = warnings
	if !lists.AllowsAll(reply.Mode) {
		return reply, nil
	}
	found, err := s.lacking(ctx, n, l, history)
	found.AddTo(&reply)
	return reply, err
}

func (n namedNetwork) describe(l lists.List) api.List {
	reply := l.Describe()
	reply.Changed = n.isChanged()
	if n.net.Internal {
		reply.Mode = api.ListEnforce
	}
	return reply
}

func (s *Server) lacking(ctx context.Context, n namedNetwork, l lists.List, history History) (suggest.Lacking, error) {
	ofContainers := s.containerSubnets()
	learner := suggest.Learner{List: l, Refuse: func(need allowlist.Need) error {
		if slices.ContainsFunc(ofContainers, func(r links.Range) bool { return r.Prefix.Overlaps(need.Peer.CIDR) }) {
			return errors.New("another container may get this address later. Connect both to one network")
		}
		return nodepolicy.RefuseHost([]policy.GroupEgress{need.Rule()}, n.gateways...)
	}}
	err := history(ctx, n.attached, n.Since, learner.Add)
	return learner.Lacking(), err
}

// ChangeNetworkList stores the new list first, and then gives it to the running containers.
func (s *Server) ChangeNetworkList(
	ctx context.Context, req api.NetworkListRequest, history History, by endpoint.Process,
) (reply api.List, _ error) {
	n, err := s.findNetwork(ctx, req.Network)
	if err != nil {
		return reply, err
	}
	if n.net.Internal {
		return reply, api.Errorf(api.FailedPrecondition, "network %s is internal, so it allows nothing", n.Name)
	}
	change, err := lists.ReadChange(api.ListRequest{Action: req.Action, Entries: req.Entries}, time.Now())
	if err == nil && req.Action != api.ListRevoke {
		err = nodepolicy.RefuseHost(change.Entries.Rules, n.gateways...)
	}
	if err != nil {
		return reply, nodepolicy.Refusal(err)
	}
	var learned suggest.Lacking
	s.loadList(n.key, &n.changedList)
	if l, _ := n.list(); req.Action == api.ListEnforce && l.ActiveMode() == api.ListLearn {
		learned, err = s.lacking(ctx, n, l, history) // may take seconds, so without the lock
		if err != nil {
			return reply, err
		}
		change.Entries = learned.Entries
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.loadList(n.key, &n.changedList)
	next, reply, err := n.edit(change)
	if err != nil {
		return reply, api.Errorf(api.FailedPrecondition, "%v", err)
	}
	learned.AddTo(&reply)
	reply.Result = policydir.Unchanged
	if !maps.Equal(n.Options, next.Options) {
		reply.Result = policydir.Changed
		err = s.saveList(next, change.OnlyCloses())
		s.log.Info("changed the list of a network",
			"network", n.Name, "action", req.Action, "peerPid", by.PID, "peerUid", by.UID, "err", err)
	}
	if cause := s.unsaved.cause(n.key + listSuffix); cause != nil {
		reply.Warnings = append(reply.Warnings, nodepolicy.NotStored(cause))
	}
	warnings, failed := s.settleNetworkLocked(ctx, next, change)
	reply.Warnings = append(reply.Warnings, warnings...)
	return reply, errors.Join(err, failed)
}

// list returns the options of `network create` with an operator's changes. A faulty option has no entries.
func (n namedNetwork) list() (lists.List, []string) {
	var r rights
	original, _ := r.read(n.member(), n.Original) // then no container starts
	l := lists.List{Part: lists.Part{Mode: modeOf(n.Original), Entries: original}, Operator: n.Edits}
	if n.isChanged() && n.Edits.IsZero() { // by an older release
		changed, _ := r.read(n.member(), n.Options)
		l.Operator = lists.Edits{Part: lists.Part{Mode: modeOf(n.Options), Entries: changed}, Replaces: true}
	}
	return l, slices.Compact(r.warnings)
}

// edit works out the new state of a network. It changes nothing.
func (n namedNetwork) edit(change lists.Change) (next namedNetwork, reply api.List, _ error) {
	before, _ := n.list()
	after, warnings, err := before.Edit(change)
	if err != nil {
		return n, reply, err
	}
	next = n
	next.Edits = after.Operator
	next.Options = optionsOf(after)
	if hasList(n.Original) == hasList(next.Options) && maps.Equal(next.Options, optionsOf(after.Base())) {
		next.Edits = lists.Edits{}
		next.Options = n.Original
	}
	if _, err := next.member().checkLimits(); err != nil && change.Action != api.ListRemove {
		return n, reply, err
	}
	reply = next.describe(after)
	reply.Warnings = warnings
	was := before.ActiveMode()
	switch {
	case was == "" && reply.Mode != "":
		reply.Warnings = append(reply.Warnings, "the network had no list: now its containers are confined, "+
			"so they cannot reach the host, and only their published ports are open from outside")
	case was != "" && reply.Mode == "":
		reply.Warnings = append(reply.Warnings, "the network was made without a list, so it is open again")
	}
	if lists.AllowsAll(reply.Mode) && reply.Mode != was {
		next.Since = change.Now
	}
	return next, reply, nil
}

// optionsOf returns the options of `network create` that make an equal list.
func optionsOf(l lists.List) map[string]string {
	described := l.Describe()
	if described.Mode == "" {
		return nil
	}
	options := map[string]string{optionAllow: strings.Join(described.Allow, ", ")}
	if described.Deny != "" {
		options[optionDeny] = described.Deny
	}
	if lists.AllowsAll(described.Mode) {
		options[described.Mode] = "true"
	}
	return options
}

// settleNetworkLocked warns of the containers on which the change has no effect.
func (s *Server) settleNetworkLocked(
	ctx context.Context, n namedNetwork, change lists.Change,
) (warnings []string, failed error) {
	s.sweepLocked(ctx)
	for _, m := range s.members {
		if m.networkKey() != n.key {
			continue
		}
		name := cmp.Or(m.Name, m.ContainerID)
		if err := s.settleLocked(ctx, m.Netns); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", name, err))
		} else if why := s.exceptionLocked(m, change); why != "" {
			warnings = append(warnings, fmt.Sprintf("%s %s (see mknetd policy show %[1]s)", name, why))
		}
	}
	if failed != nil {
		return nil, api.Errorf(api.FailedPrecondition,
			"the list is stored, but mknetd is still trying to give all of it to: %v\n"+
				"If a container listens on a port of localhost:PORT itself, revoke that entry before its next start", failed)
	}
	slices.Sort(warnings)
	return warnings, nil
}

// exceptionLocked says how a container differs from what the operator expects after a change.
func (s *Server) exceptionLocked(m *member, change lists.Change) string {
	const cause = ", because of another network or a policy of its own"
	ep, _ := s.endpointOf(m) // without one there is no list
	l, err := lists.Of(ep)
	if err != nil || l.IsZero() {
		return ""
	}
	if all := s.membersLocked(m.Netns); ep.BasePolicy != "" && s.refuseBridge(m, all) != nil {
		return "is NOT confined, because it has a network of another driver. Remove that before its next start"
	}
	lacking := allowlist.Set{Denials: change.Entries.Denials}.Beyond(l.Held())
	if !lacking.IsZero() && change.Action != api.ListRevoke {
		return "does not get " + lacking.Words()[0] + ", because an operator has revoked that denial for it"
	}
	audits := lists.AllowsAll(l.ActiveMode())
	if wanted := lists.AllowsAll(modeOf(m.Net.Options)); wanted && !audits {
		return "stays confined" + cause
	} else if !wanted && audits {
		return "still reaches every site" + cause
	}
	held := l.Held()
	revokes := change.Action == api.ListRevoke
	grants := allowlist.Grants(held.Rules...)
	for _, entry := range allowlist.Grants(change.Entries.Rules...) {
		open := slices.ContainsFunc(grants, func(g allowlist.Grant) bool { return g.Opens(entry) })
		if open && revokes {
			return fmt.Sprint("still reaches ", entry, cause)
		} else if !open && !revokes {
			return fmt.Sprint("does not get ", entry, cause)
		}
	}
	if kept := change.Entries.Common(held); revokes && len(kept.HostPorts) > 0 {
		return fmt.Sprint("still reaches localhost:", kept.HostPorts[0], cause)
	}
	return ""
}
