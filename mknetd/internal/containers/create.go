package containers

import (
	"context"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func (s *Server) createLocked(ctx context.Context, m *member) (endpoint.Endpoint, error) {
	all := s.membersLocked(m.Netns)
	r, err := s.rightsLocked(ctx, m, all)
	if err != nil {
		return endpoint.Endpoint{}, err
	}
	ep, err := s.create(ctx, m, r.list.AddTo(api.CreateRequest{
		Attachment: m.Attachment, Mode: endpoint.Veth, NetnsPath: m.Netns, Pod: endpoint.Pod{Name: m.Name},
		MAC: m.MAC, IPAM: m.IPAM, IPAM6: m.IPAM6, IPMasq: true, NoDNAT: !m.mayPublish(),
		MTUBytes: m.Net.MTUBytes, HostAccess: r.hostAccess,
	}))
	if err != nil {
		return ep, err
	}
	s.logUnmet(m)
	if ep.BasePolicy == "" {
		return ep, nil
	}
	return ep, s.refuseBridge(m, all)
}
