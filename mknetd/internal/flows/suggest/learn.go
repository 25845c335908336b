package suggest

import (
	"fmt"
	"slices"

	"mknet/mknetd/internal/flows/advice"
	"mknet/spec/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
)

// OptionsFor returns the options for a workload that learns. granted has the rules of its files.
func OptionsFor(w advice.Workload, granted policy.SecurityGroupSpec) Options {
	return Options{ChecksNames: true, Learns: true, Gateway: w.Gateway, Keep: granted, Ignore: w.IsKnown}
}

// Needs returns what a list must allow for a workload, and warnings about the rest.
func Needs(w advice.Workload, granted policy.SecurityGroupSpec) (needs []allowlist.Need, warnings []string) {
	o := OptionsFor(w, granted)
	o.Ignore = func(f api.Flow) bool {
		viaProxy := slices.ContainsFunc(w.Proxies, func(p advice.Proxy) bool { return p.Gets(f) })
		if viaProxy {
			warnings = append(warnings, "the list does not get the command's proxy, because that leads to every site")
		}
		return viaProxy || w.IsKnown(f)
	}
	r := read(w.Flows, o)
	for _, need := range r.rules.egressNeeds() {
		if need.Entry() != "" {
			needs = append(needs, need)
		} else {
			warnings = append(warnings, "a list cannot say all that the command has used; --learn prints a policy that can")
		}
	}
	if r.lost > 0 {
		warnings = append(warnings, fmt.Sprintf("%d records were lost, so the list may allow too little", r.lost))
	}
	return needs, append(slices.Compact(warnings), r.rules.doubts()...)
}

// egressNeeds leaves out the `address` of a name, because each run reads that from /etc/hosts.
func (p *Policy) egressNeeds() (needs []allowlist.Need) {
	for t, ports := range p.ports {
		if t.direction != policy.Egress.String() {
			continue
		}
		peer := policy.Peer{Domain: t.peer.Domain, Private: t.peer.Private, CIDR: t.peer.CIDR}
		needs = slices.Grow(needs, len(ports))
		for port := range ports {
			needs = append(needs, allowlist.Need{Peer: peer, Protocol: t.protocol, Port: port})
		}
	}
	for name := range p.onlyLookedUp() {
		needs = append(needs, allowlist.Lookup(name))
	}
	return needs
}
