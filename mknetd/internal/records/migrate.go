package records

import (
	"strings"

	"mknet/spec/endpoint"
)

// migrateDegraded adds the causes to a record of release 0.11 or earlier, which has only texts. An outage was stored
// as "probe STEP: WHY". The next audit finds the reasons of the other faults again.
func migrateDegraded(ep *endpoint.Endpoint) {
	if len(ep.DegradedCauses) > 0 {
		return
	}
	for _, text := range ep.Degraded {
		cause := endpoint.Cause{Reason: endpoint.UnknownFault}
		if outage, ok := strings.CutPrefix(text, "probe "); ok {
			step, _, _ := strings.Cut(outage, ":")
			cause = endpoint.Cause{Reason: endpoint.ProbeFailed, Args: endpoint.Args{"step": step}}
		}
		ep.DegradedCauses = append(ep.DegradedCauses, cause)
	}
}
