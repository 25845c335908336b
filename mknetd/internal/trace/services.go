package trace

import (
	"strings"

	"mknet/mknetd/internal/policy/kubepod"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const serviceZone = ".svc."

// fullName completes db.shop or db.shop.svc as the pod's search domains do, if its list has that Service.
func (t *Tracer) fullName(sender *endpoint.Endpoint, name string) string {
	short := strings.TrimSuffix(name, ".svc")
	for index := range policy.MaxRules {
		r, ok := t.View.Rule(sender.Address, policy.Egress, policy.TierGroups, index)
		if !ok || r.Policy != kubepod.ListKey {
			break
		}
		for _, d := range r.Domains {
			listed, domain, isService := strings.Cut(d.Pattern, serviceZone)
			if isService && listed != "*" && policy.MatchDomain(listed, short) {
				return short + serviceZone + domain
			}
		}
	}
	return name
}
