package doctor

import (
	"context"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/names/resolver"
)

// checkProxy sends a request to each entry of the key proxy.
func checkProxy(ctx context.Context, n *Input) (found []Finding) {
	do := "check the proxy and the way to it, or correct the key proxy in " + n.ConfigAt
	for _, entry := range n.Config.Proxy {
		if err := resolver.CheckProxy(ctx, entry, n.Config.NameServers()); err != nil {
			found = append(found, Finding{What: err.Error(), Do: do})
		}
	}
	return found
}

// proxyHasIPv4 reports whether an entry of the key proxy has an IPv4 address.
func (n *Input) proxyHasIPv4(entry string) bool {
	addresses, _ := resolver.LookUpProxy(entry, n.Config.NameServers()) // checkProxy reports the error
	return slices.ContainsFunc(addresses, func(a netip.AddrPort) bool { return a.Addr().Is4() })
}
