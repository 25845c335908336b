package containers

import (
	"context"
	"time"

	"mknet/internal/text/quote"
	"mknet/mknetd/internal/flows/suggest"
	"mknet/mknetd/internal/optional/containers/wanted"
	nodepolicy "mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// NetworkList returns the list of a network, and what its containers have needed beyond it.
func (s *Server) NetworkList(ctx context.Context, name string) (api.List, error) {
	n, err := s.findNetwork(ctx, name)
	if err != nil {
		return api.List{}, err
	}
	n, inherited := s.store.WithList(n)
	l, warnings := n.List()
	reply := n.Describe(l)
	reply.Warnings = warnings
	if inherited {
		reply.Warnings = append(reply.Warnings, "this list is enforced, because that of an earlier network with the same name was. "+
			"To open every site again, run `mknetd policy learn --network "+quote.Word(n.Name)+"`")
	}
	noteFileConflict(&reply, n)
	if !lists.AllowsAll(reply.Mode) {
		return reply, nil
	}
	found, err := s.lacking(ctx, n)
	found.AddTo(&reply)
	return reply, err
}

// ChangeNetworkList changes the list of a network, also for its running containers.
func (s *Server) ChangeNetworkList(
	ctx context.Context, req api.NetworkListRequest, by endpoint.Process,
) (reply api.List, _ error) {
	n, err := s.findNetwork(ctx, req.Network)
	if err != nil {
		return reply, err
	}
	if n.Net.Internal {
		return reply, api.Errorf(api.FailedPrecondition, "network %s is internal, so it allows nothing", n.Name)
	}
	change, err := lists.ReadChange(api.ListRequest{Action: req.Action, Entries: req.Entries}, time.Now())
	if err == nil && req.Action != api.ListRevoke {
		err = nodepolicy.RefuseHost(change.Entries.Rules, n.Gateways...)
	}
	if err != nil {
		return reply, nodepolicy.Refusal(err)
	}
	var learned suggest.Lacking
	before, _ := s.store.WithList(n)
	if req.Action == api.ListEnforce && wanted.ModeOf(before.Options) == api.ListLearn {
		learned, err = s.lacking(ctx, before) // may take seconds, so without the members' lock
		if err != nil {
			return reply, err
		}
		change.Entries = learned.Entries
	}
	reply, err = s.members.ChangeList(ctx, n, change)
	learned.AddTo(&reply)
	after, _ := s.store.WithList(n)
	noteFileConflict(&reply, before, after)
	if reply.Result == policydir.Changed {
		s.log.Info("changed the list of a network",
			"network", n.Name, "action", req.Action, "peerPid", by.PID, "peerUid", by.UID, "err", err)
	}
	return reply, err
}
