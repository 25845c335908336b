package containers

import (
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/endpoint"
)

// operatorsPolicy carries an operator's changes over to a new link. It is empty if there are none.
func (s *Server) operatorsPolicy(all []*member, r rights) (endpoint.Policy, error) {
	for _, other := range all {
		if ep, err := s.endpointOf(other); err == nil && ep.Policy != ep.BasePolicy {
			return allowlist.Rebase(ep.Policy, ep.BasePolicy, r.policy)
		}
	}
	return "", nil
}
