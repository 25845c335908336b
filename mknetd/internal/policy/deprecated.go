package policy

import (
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	spec "mknet/spec/policy"
)

// World returns the endpoints with their policies.
func (m *Manager) World() (*spec.World, error) {
	if m.cfg.Kubernetes.Enabled() {
		return nil, api.Errorf(api.Unsupported, "explain does not know the policies of Kubernetes: use mknetd trace")
	}
	var endpoints []spec.Endpoint
	all := m.store.List()
	for _, ep := range all {
		endpoints = append(endpoints, policydir.Subject(ep))
	}
	world := spec.NewWorld(m.rules.Set(), m.pools(), endpoints...)
	world.NodeProbes = m.cfg.NodeProbes == endpoint.Allow
	for _, ep := range all {
		if ep.Policy == "" {
			continue
		}
		own, err := spec.ParseOwn([]byte(ep.Policy))
		if err != nil { // as in package enforcer
			own = spec.Own(spec.SecurityGroupSpec{EgressDefault: spec.Deny})
		}
		if !lists.OnlyDenies(own.Spec) {
			world.AddOwn(ep.Address, own)
		}
	}
	return world, nil
}
