package policy

import (
	"net/netip"
	"os"
	"slices"

	"mknet/internal/linux/hostdns"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/allowlist"
	"mknet/spec/endpoint"
)

// dnsServers returns the DNS servers that an endpoint may have been told to use.
func (m *Manager) dnsServers(ep endpoint.Endpoint) (all []netip.Addr) {
	ofHost := hostdns.ForChild(endpoint.DNS{}, m.cfg.Resolver, true, os.DirFS("/")).Nameservers
	for _, s := range slices.Concat(hostdns.Servers(ep.DNS.Nameservers), hostdns.Servers(ofHost), m.cfg.NameServers()) {
		all = append(all, s.Addr())
	}
	return all
}

// denialWarnings says what the changed denials of names leave open, or close beside these names.
// sawLookups is true if the endpoint's queries have gone to the resolver before.
func (m *Manager) denialWarnings(ep endpoint.Endpoint, r lists.Rights, sawLookups bool) (warnings []string) {
	if !allowlist.HasNames(r.Denials.Rules()) || sawLookups || allowlist.HasNames(r.Spec.Egress) {
		return nil
	}
	warnings = append(warnings, "mknet has not seen the endpoint's earlier lookups, so addresses that it knows already "+
		"stay open. From now on, the host's DNS servers answer its queries")
	other, _, err := m.Datapath().Listed(ep.Address, "invalid") // RFC 6761: no rule has this name
	if err == nil && !other.InGroups {
		warnings = append(warnings, "other names resolve only if a rule lists them, or allows the host's DNS server")
	}
	return warnings
}
