package resolver

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

// maxAliases bounds a chain of CNAMEs.
const maxAliases = 8

// canonicalName follows the CNAMEs of a name, or returns "" if DNS fails. A Kerberos client asks for a ticket under
// that name. net.Resolver gives only the next name of a chain.
func canonicalName(name string, servers []netip.AddrPort) string {
	ctx, cancel := context.WithTimeout(context.Background(), proxyTimeout)
	defer cancel()
	for range maxAliases {
		next, err := resolverOf(servers).LookupCNAME(ctx, name)
		if err != nil {
			return ""
		}
		next = strings.ToLower(strings.TrimSuffix(next, "."))
		if next == name {
			break
		}
		name = next
	}
	return name
}

// isServiceOfProxy reports whether a name is that of the SRV record which apt looks for, also at its proxy.
func (g *gate) isServiceOfProxy(text string) bool {
	_, isProxy := g.ProxyAddresses[webSiteOf(text)]
	return isProxy
}

// webSiteOf returns the site in the name of an SRV record for HTTP or HTTPS, or else "".
func webSiteOf(text string) string {
	if service, site, _ := strings.Cut(text, "._tcp."); service == "_http" || service == "_https" {
		return site
	}
	return ""
}

// isReverseOfProxy reports whether a name is that of a proxy's PTR record, which Kerberos also uses.
func (g *gate) isReverseOfProxy(text string) bool {
	isReverse := func(a netip.Addr) bool {
		reverse, _ := dns.ReverseAddr(a.String()) // it is an address
		return reverse == text+"."
	}
	for _, addresses := range g.ProxyAddresses {
		if slices.ContainsFunc(addresses, isReverse) {
			return true
		}
	}
	return false
}
