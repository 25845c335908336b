package trace

import (
	"fmt"
	"slices"

	"mknet/spec/api"
	"mknet/spec/policy"
)

// evaluateSNI corrects the verdict if the SYN has passed only because another name has the same
// address. A trace sends no ClientHello, so this verdict comes from the rules.
func (w *way) evaluateSNI(reply *api.TraceReply) {
	if reply.Verdict != api.Passes || !w.checksName || w.name == "" || w.mayAudit || w.admitsName() {
		return
	}
	s := hop{
		Object: "TLS hello",
		Why:    fmt.Sprintf("port %d of %s is open only for other names, so a hello for %s gets a reset", w.Port, w.To, w.name),
	}
	if w.relayed {
		s.Object = "HTTP request"
		s.Why = fmt.Sprintf("port %d of %s is open only for other names, so a request for %s is refused",
			w.Port, w.To, w.name)
	}
	dropAtEnd(reply, s)
}

// admitsName reports whether a rule of the sender's groups has the port, and the name or its address.
func (w *way) admitsName() bool {
	hasPort := func(p policy.PortRange) bool { return p.From <= w.Port && w.Port <= p.To }
	hasName := func(d policy.Domain) bool { return policy.MatchDomain(d.Pattern, w.name) }
	for index := range policy.MaxRules {
		r, ok := w.view.Rule(w.sender.Address, policy.Egress, policy.TierGroups, index)
		if !ok {
			break
		}
		isTCP := r.Protocol == policy.TCP || r.Protocol == policy.AnyProtocol
		onPort := isTCP && (len(r.Ports) == 0 || slices.ContainsFunc(r.Ports, hasPort))
		if onPort && (r.HasAddress(w.To) || slices.ContainsFunc(r.Domains, hasName)) {
			return true
		}
	}
	return false
}
