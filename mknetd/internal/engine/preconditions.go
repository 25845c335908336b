package engine

// Both ADD and Status.Health call the functions of this file, so `mknetd ready` and CNI STATUS cannot promise an ADD
// that mknetd would refuse. Add each new precondition here, or as a blocking cause of package policy.

import (
	"net/netip"

	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// refusal is an unmet precondition of ADD.
type refusal struct {
	cause string // its code in the host's health
	err   error  // the answer to the ADD
}

// hostRefusals returns the reasons why no endpoint can start.
func hostRefusals(deferred interface{ tooMany() error }, policy interface{ Report(*api.Health) }) (all []refusal) {
	if err := deferred.tooMany(); err != nil {
		all = append(all, refusal{"deferred-dels", err})
	}
	var h api.Health
	policy.Report(&h)
	for _, c := range h.Causes {
		if c.Blocks {
			err := api.Retryablef(api.Unavailable, "%s", c.Message).WithReason(endpoint.Reason(c.Code), c.Args)
			all = append(all, refusal{c.Code, err})
		}
	}
	return all
}

// poolRefusal returns the reason why no endpoint of a pool can start, or the zero value. prefix6 is zero if the pool
// has no IPv6, and overlap is the host's verdict on its ranges.
func poolRefusal(prefix6 netip.Prefix, overlap error) refusal {
	if prefix6.IsValid() && links.DisabledIPv6() {
		return refusal{"ipv6-disabled", api.Errorf(api.FailedPrecondition,
			"IPv6 is disabled on this host: set the sysctl net.ipv6.conf.all.disable_ipv6 to 0, or remove the IPv6 range %s",
			prefix6).WithReason("ipv6-disabled", nil)}
	}
	if overlap != nil {
		return refusal{"pool-overlap", overlap}
	}
	return refusal{}
}
