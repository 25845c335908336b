package containers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// NetworkList returns the list of a network, and what its containers have needed beyond it.
func (s *Server) NetworkList(ctx context.Context, name string, history History) (api.NetworkList, error) {
	n, err := s.findNetwork(ctx, name)
	if err != nil {
		return api.NetworkList{}, err
	}
	s.loadList(n.key, &n.changedList)
	reply := n.describe()
	reply.Warnings = n.list().Warnings
	if !allowsAll(reply.Mode) {
		return reply, nil
	}
	needed, warnings, err := n.needed(ctx, history, s.containerSubnets())
	reply.Needed = needed
	reply.Warnings = append(reply.Warnings, warnings...)
	return reply, err
}

func (n namedNetwork) describe() api.NetworkList {
	reply := api.NetworkList{
		Mode:    modeOf(n.Options),
		Allow:   n.list().Entries(),
		Deny:    n.Options[optionDeny],
		Changed: n.isChanged(),
	}
	if n.net.Internal {
		reply.Mode = api.ListEnforce
	}
	return reply
}

// ChangeNetworkList stores the new list first, and then gives it to the running containers.
func (s *Server) ChangeNetworkList(
	ctx context.Context, req api.NetworkListRequest, history History, by endpoint.Process,
) (reply api.NetworkList, _ error) {
	n, err := s.findNetwork(ctx, req.Network)
	if err != nil {
		return reply, err
	}
	if n.net.Internal {
		return reply, api.Errorf(api.FailedPrecondition, "network %s is internal, so it allows nothing", n.Name)
	}
	edit := listEdit{NetworkListRequest: req}
	s.loadList(n.key, &n.changedList)
	if req.Action == api.ListEnforce && modeOf(n.Options) == api.ListLearn { // may take seconds, so without the lock
		edit.learned, edit.warnings, err = n.needed(ctx, history, s.containerSubnets())
		if err != nil {
			return reply, err
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.loadList(n.key, &n.changedList)
	next, err := edit.apply(n)
	if err != nil {
		return reply, err
	}
	reply = next.describe()
	reply.Needed = edit.learned
	reply.Result = policydir.Unchanged
	if !maps.Equal(n.Options, next.Options) {
		reply.Result = policydir.Changed
		err = s.saveList(next)
		s.log.Info("changed the list of a network",
			"network", n.Name, "action", req.Action, "peerPid", by.PID, "peerUid", by.UID, "err", err)
	}
	warnings, failed := s.settleNetworkLocked(ctx, next, edit)
	reply.Warnings = append(edit.warnings, warnings...)
	return reply, errors.Join(err, failed)
}

// settleNetworkLocked warns of the containers on which the change has no effect.
func (s *Server) settleNetworkLocked(
	ctx context.Context, n namedNetwork, edit listEdit,
) (warnings []string, failed error) {
	s.sweepLocked(ctx)
	for _, m := range s.members {
		if m.networkKey() != n.key {
			continue
		}
		name := cmp.Or(m.Name, m.ContainerID)
		if err := s.settleLocked(ctx, m.Netns); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s: %w", name, err))
		} else if why := s.exceptionLocked(m, edit); why != "" {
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
func (s *Server) exceptionLocked(m *member, edit listEdit) string {
	const cause = ", because of another network or a policy of its own"
	ep, _ := s.endpointOf(m) // without one there is no policy
	own, err := policy.ParseOwn([]byte(ep.Policy))
	if err != nil {
		return ""
	}
	if all := s.membersLocked(m.Netns); ep.BasePolicy != "" && s.refuseBridge(m, all) != nil {
		return "is NOT confined, because it has a network of another driver. Remove that before its next start"
	}
	audits := own.Spec.EgressDefault == policy.Audit
	if wanted := allowsAll(modeOf(m.Net.Options)); wanted && !audits {
		return "stays confined" + cause
	} else if !wanted && audits {
		return "still reaches every site" + cause
	}
	held := allowlist.Grants(own.Spec.Egress...)
	revokes := edit.Action == api.ListRevoke
	for _, entry := range allowlist.Grants(edit.entries.Rules...) {
		open := slices.ContainsFunc(held, func(g allowlist.Grant) bool { return g.Opens(entry) })
		if open && revokes {
			return fmt.Sprint("still reaches ", entry, cause)
		} else if !open && !revokes {
			return fmt.Sprint("does not get ", entry, cause)
		}
	}
	for _, port := range edit.entries.HostPorts {
		if revokes && slices.Contains(s.containers[m.Netns].hostPorts, port) {
			return fmt.Sprint("still reaches localhost:", port, cause)
		}
	}
	return ""
}
