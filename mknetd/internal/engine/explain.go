package engine

import (
	"fmt"
	"net/netip"
	"slices"

	"mknet/spec/policy"
)

// closedIngress warns about groups without an ingress rule that the objects have or attach.
// People write them as a mere label, or for egress only, and expect ingress to stay open.
func (e *Engine) closedIngress(objects []policy.Object) (warnings []string) {
	groups := map[string]*policy.SecurityGroup{}
	for _, entry := range e.rules.Find(policy.KindSecurityGroup, "") {
		groups[entry.Object.Key().Name], _ = entry.Object.(*policy.SecurityGroup)
	}
	var names []string
	for _, o := range objects {
		switch o := o.(type) {
		case *policy.SecurityGroup:
			groups[o.Metadata.Name], names = o, append(names, o.Metadata.Name)
		case *policy.Attachment:
			for _, ref := range o.Spec.SecurityGroups {
				names = append(names, ref.Name)
			}
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if g := groups[name]; g != nil && len(g.Spec.Ingress) == 0 {
			warnings = append(warnings, fmt.Sprintf("%s has no ingress rule, so its endpoints accept only connections that another of their groups allows. "+
				"To accept all, add `ingress: [{protocol: all}]`", g.Key()))
		}
	}
	return warnings
}

// documentsByEndpoint returns the NetworkACL and the SecurityGroups of each endpoint.
func (e *Engine) documentsByEndpoint() map[netip.Addr][]string {
	all := map[netip.Addr][]string{}
	for _, ep := range e.store.List() {
		for _, tier := range []policy.Tier{policy.TierACL, policy.TierGroups} {
			for _, key := range e.policy.Documents(ep.Address, tier) {
				all[ep.Address] = append(all[ep.Address], key.String())
			}
		}
	}
	return all
}
