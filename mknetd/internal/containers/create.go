package containers

import (
	"context"
	"errors"
	"slices"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

var errForeignGateway = errors.New("the container has a network of another driver, which would lead around the list: give it only networks of mknet")

func (s *Server) createLocked(ctx context.Context, m *member) (endpoint.Endpoint, error) {
	all := s.membersLocked(m.Netns)
	r, err := policyOf(m, all)
	if err != nil {
		return endpoint.Endpoint{}, err
	}
	own, err := s.operatorsPolicy(all, r)
	if err != nil {
		return endpoint.Endpoint{}, err
	}
	ep, err := s.create(ctx, m, api.CreateRequest{
		Attachment: m.Attachment, Mode: endpoint.Veth, NetnsPath: m.Netns, Pod: endpoint.Pod{Name: m.Name},
		MAC: m.MAC, IPAM: m.IPAM, IPAM6: m.IPAM6, IPMasq: true, NoDNAT: !m.mayPublish(),
		HostAccess: r.hostAccess, BasePolicy: r.policy, Policy: own,
	})
	if err == nil && r.policy == "" && s.dns().Nameservers[0] == anyServer {
		s.log.Warn("the container resolves only its siblings, because the host names no DNS server that it can reach: set resolver.nameservers", "endpoint", m.String())
	}
	hasDefault := func(m *member) bool { ep, err := s.endpointOf(m); return err == nil && ep.MainDefault }
	if err == nil && r.policy != "" && !slices.ContainsFunc(all, hasDefault) {
		err = errForeignGateway
	}
	return ep, err
}
