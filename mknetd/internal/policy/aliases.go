package policy

import (
	"fmt"
	"maps"
	"slices"

	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/endpoint"
	spec "mknet/spec/policy"
)

// The kernel knows an address and a connection only by the name that the endpoint has asked for. So the denial of a
// CNAME's target must also cover the aliases that the endpoint has resolved before. These denials are only in the
// record's Denied, and not in the list, so they end with the denial of their target.

// aliasDenials returns the denials that a running endpoint needs beside those of its next list.
func (m *Manager) aliasDenials(ep endpoint.Endpoint, next allowlist.Denials) (allowlist.Denials, error) {
	var patterns []string
	for _, denial := range next {
		if denial.Peer.Domain != "" {
			patterns = append(patterns, denial.Peer.Domain)
		}
	}
	dp := m.Datapath()
	if len(patterns) == 0 || dp == nil || ep.State != endpoint.Ready {
		return nil, nil
	}
	aliases, err := dp.Aliases(ep.Generation, patterns)
	if err != nil {
		return nil, fmt.Errorf("find the aliases of denied names: %w", err)
	}
	found := earlierAliasDenials(ep, next)
	for _, denial := range next {
		for _, alias := range aliases[denial.Peer.Domain] {
			if allowlist.Lookup(alias).Entry() != "" { // the workload chooses the name, which may look like a wildcard
				same := denial
				same.Peer = spec.Peer{Domain: alias}
				found = append(found, same)
			}
		}
	}
	unique := map[string]allowlist.Grant{}
	for _, g := range found {
		if next.Covering(g) == "" {
			unique[fmt.Sprint(g.Peer.Domain, g.Protocol, g.Ports)] = g
		}
	}
	var sorted allowlist.Denials
	for _, key := range slices.Sorted(maps.Keys(unique)) {
		sorted = append(sorted, unique[key])
	}
	return sorted, nil
}

// earlierAliasDenials returns the denied names of the record, unless a denial of its list ends now. The lookup of an
// alias may have expired, while an idle connection is still there.
func earlierAliasDenials(ep endpoint.Endpoint, next allowlist.Denials) (names allowlist.Denials) {
	denied, errDenied := spec.ParseOwn([]byte(ep.Denied))
	if errDenied != nil { // as without denials
		return nil
	}
	l, err := lists.Of(ep)
	ends := func(g allowlist.Grant) bool { return g.Peer.Domain != "" && next.Covering(g) == "" }
	if err != nil || slices.ContainsFunc(l.Held().Denials, ends) {
		return nil
	}
	for _, g := range allowlist.Grants(denied.Spec.Egress...) {
		if g.Peer.Domain != "" {
			g.Peer.Private = false
			names = append(names, g)
		}
	}
	return names
}
