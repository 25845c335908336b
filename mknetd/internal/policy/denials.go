package policy

import (
	"fmt"
	"net/netip"
	"os"
	"slices"
	"strings"

	"mknet/internal/linux/hostdns"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/lists"
	"mknet/spec/endpoint"
	spec "mknet/spec/policy"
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
	if !allowlist.HasNames(r.Denials.Rules()) {
		return nil
	}
	if sawLookups || allowlist.HasNames(r.Spec.Egress) {
		return m.aliasWarnings(ep, r.Denials)
	}
	warnings = append(warnings, "mknet has not seen the endpoint's earlier lookups, so addresses that it knows already "+
		"stay open. From now on, the host's DNS servers answer its queries")
	other, _, err := m.Datapath().Listed(ep.Address, "invalid") // RFC 6761: no rule has this name
	if err == nil && !other.InGroups {
		warnings = append(warnings, "other names resolve only if a rule lists them, or allows the host's DNS server")
	}
	return warnings
}

// aliasWarnings names the open names that have led the endpoint to a denied one by a CNAME.
func (m *Manager) aliasWarnings(ep endpoint.Endpoint, denials allowlist.Denials) []string {
	var targets, open []string
	for _, denial := range denials {
		if denial.Peer.Domain != "" && denial.Protocol == spec.AnyProtocol {
			targets = append(targets, denial.Peer.Domain)
		}
	}
	for _, alias := range m.Datapath().Aliases(ep.Generation, targets) {
		if need := allowlist.Lookup(alias); need.Entry() != "" && !denials.Has(need) {
			open = append(open, alias)
		}
	}
	if len(open) == 0 {
		return nil
	}
	return []string{fmt.Sprintf("the endpoint has reached a denied name by a CNAME. "+
		"Those connections and addresses stay open until you also deny %s", quote.Word(strings.Join(open, ",")))}
}
