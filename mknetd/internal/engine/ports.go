package engine

import (
	"mknet/mknetd/internal/host"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/spec/endpoint"
)

// PortRules lets a caller that publishes ports itself follow portmap's rules.
func (e *Engine) PortRules() host.PortRules { return e.host.PortRules() }

// Admits returns true if the endpoint's policies allow a flow that mknetd relays for it.
func (e *Engine) Admits(gen endpoint.Generation, f enforcer.Flow) bool {
	ep, err := e.store.Get(gen)
	if err != nil {
		return false
	}
	if e.policy.Datapath() == nil {
		return len(e.policy.ObjectsOf(ep)) == 0 // so it has no policy
	}
	return e.policy.Enforcer().Admits(ep.Address, f)
}

// UsesResolver returns true if the endpoint's DNS queries are redirected to the resolver.
func (e *Engine) UsesResolver(gen endpoint.Generation) bool {
	ep, err := e.store.Get(gen)
	return err == nil && e.policy.Enforcer().UsesResolver(ep.Address)
}
