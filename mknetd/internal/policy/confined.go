package policy

import (
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/traits"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Confines reports whether an endpoint is confined: its list, a SecurityGroup, a NetworkACL or its pod's annotation
// passes policy.Rules.Confines. Each list of Docker and podman counts, because it is meant for all networks
// of its container.
func (m *Manager) Confines(ep endpoint.Endpoint) bool {
	return traits.IsContainerWithList(ep) || m.enforcer.ClosesEgress(ep.Address) ||
		lists.IsEnforced(ep) // the enforcer knows no endpoint before the data path is open
}

// followDocuments calls AfterChange. Do not hold changing, because AfterChange waits for calls that may need it.
func (m *Manager) followDocuments() error {
	if m.AfterChange == nil {
		return nil
	}
	if err := m.AfterChange(); err != nil {
		return api.Retryablef(api.Unavailable,
			"the change is stored, but the other networks of a pod do not follow it yet. mknetd tries again: %v", err)
	}
	return nil
}
