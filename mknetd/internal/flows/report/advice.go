package report

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/flows/flowlog"
	"mknet/mknetd/internal/flows/summary"
	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/api"
	"mknet/spec/policy"
	"mknet/spec/textfile"
)

// adviser finds the cures, and gives each kind of hint once.
type adviser struct {
	sorted
	hints  []string
	hinted map[string]bool
	ports  map[string]uint16 // of the names whose records tell one; 0: they have flows of their own
}

func (s sorted) advise(r *Report) {
	a := adviser{sorted: s, hinted: map[string]bool{}, ports: map[string]uint16{}}
	lines := summary.Group(s.missed)
	for _, l := range lines {
		if site, ok := strings.CutPrefix(l.Name, "_http._tcp."); ok {
			a.ports[site] = 80
		} else if l.Peer.IsValid() {
			a.ports[l.Name] = 0
		}
	}
	for _, l := range lines {
		row := subject(l.Name, l.Peer)
		if !strings.Contains(l.Name, ".") && len(l.Searched) > 0 { // the host would find it with a search domain
			l.Name += l.Searched[0]
		}
		if entry := a.cure(l.Flow); entry != "" && len(r.cures[row]) < maxCures && !slices.Contains(r.cures[row], entry) {
			r.cures[row] = append(r.cures[row], entry)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.found)) {
		if !s.found[name] && s.Status != 0 && !s.Learns && a.lists(name) {
			a.hint("%s is allowed, but the DNS server does not know it. A command cannot use mDNS or other name services of the host", name)
		}
	}
	r.Hints = append(r.Hints, a.hints...)
}

// maxCures keeps the entries for a port scan short.
const maxCures = 8

func subject(name string, peer netip.Addr) string { return cmp.Or(name, peer.String()) }

func (a *adviser) hint(format string, args ...any) {
	if !a.hinted[format] {
		a.hinted[format], a.hints = true, append(a.hints, fmt.Sprintf(format, args...))
	}
}

// cure returns the entry that allows a flow or a query, if there is one.
func (a *adviser) cure(f api.Flow) string {
	who := subject(f.Name, f.Peer)
	switch proxy := slices.IndexFunc(a.Proxies, func(p Proxy) bool { return p.Gets(f) }); {
	case f.Verdict == api.FlowsLost:
		a.hint("some records were lost, so this list may lack denials")
	case proxy >= 0:
		a.hint("%s is the proxy in %s. Do not allow it, because it leads to every site", who, a.Proxies[proxy].Variable)
	case f.Verdict == api.FlowDenied && strings.HasPrefix(f.Rule, "NetworkACL/"):
		a.hint("%s has denied %s, and --allow cannot overrule a NetworkACL", textfile.Visible(f.Rule), who)
	case f.Rule == flowlog.FirewallRule && a.Gateway.IsValid():
		a.hint("the firewall closes %s to a child. For a server of this host, allow localhost:PORT and connect to the gateway", who)
	case f.Rule == flowlog.FirewallRule:
		a.hint("%s is this host or its metadata service, which stay closed. For a server of this host, allow localhost:PORT and connect to localhost", who)
	case f.Rule == flowlog.ScanRule:
		a.hint("%s is allowed, but the command has sent to too many addresses of this network that no machine has", who)
	case f.Note == api.FlowOtherAddress:
		a.hint("%s is allowed only at the addresses that the command gets from DNS, and %s is none of them", who, f.Peer)
	case f.Note == api.FlowAltered:
		a.hint("mknet cannot check the TLS server name towards %s: the command has changed its hello, or this host redirects the connection", who)
	case a.IsGateway(f.Peer) && (f.Protocol == policy.TCP.String() || f.Protocol == api.FlowTLS):
		return fmt.Sprint("localhost:", f.Port)
	case f.Protocol == api.FlowDNS:
		return a.cureOfQuery(f)
	default:
		return a.cureOfFlow(f)
	}
	return ""
}

func (a *adviser) cureOfQuery(f api.Flow) string {
	peer := policy.Peer{Domain: f.Name}
	switch port, known := a.ports[f.Name]; {
	case known && port == 0, isService(f) && strings.HasPrefix(f.Name, "_http"):
		return ""
	case known:
		return allowlist.Entry(peer, policy.TCP, port)
	case isAddressQuery(f) || f.QueryType == "HTTPS": // a query tells no port
		return allowlist.Entry(peer, policy.TLS, 443)
	}
	return allowlist.Entry(peer, policy.UDP, 53) // this only lets the name resolve
}

func (a *adviser) cureOfFlow(f api.Flow) string {
	protocol, _ := policy.ParseProtocol(f.Protocol)
	peer := policy.Peer{Domain: f.Name, Private: f.Private}
	switch {
	case f.Name == "":
		if peer = (policy.Peer{CIDR: netip.PrefixFrom(f.Peer, f.Peer.BitLen())}); f.Protocol == api.FlowTLS {
			protocol = policy.TCP
		}
	case f.Note == api.FlowNotTLS || f.Note == api.FlowNoName:
		a.hint("the command has sent no TLS server name to %s. /tcp allows that, but also opens other sites at that address", f.Name)
		protocol = policy.TCP
	case f.Protocol == api.FlowTLS, summary.IsQUIC(f), protocol == policy.TCP && f.Port == 443:
		protocol = policy.TLS
	}
	if peer.Private {
		a.hint("%s has a private address, which only /private or --private opens", f.Name)
	}
	return allowlist.Entry(peer, protocol, f.Port)
}

func (a *adviser) lists(name string) bool {
	return slices.ContainsFunc(a.Spec.Egress, func(r policy.GroupEgress) bool {
		return slices.ContainsFunc(r.To, func(p policy.Peer) bool { return p.Domain != "" && policy.MatchDomain(p.Domain, name) })
	})
}
