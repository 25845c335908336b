package doctor

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"mknet/mknetd/internal/names/resolver"
)

// checkProxy connects to each entry of the key proxy. It sends no request, because only clients have a password.
func checkProxy(ctx context.Context, n *Input) (found []Finding) {
	do := "check the proxy and the way to it, or correct the key proxy in " + n.ConfigAt
	dialer := net.Dialer{Timeout: 3 * time.Second}
	for _, entry := range n.Config.Proxy {
		addresses, err := resolver.LookUpProxy(entry, n.Config.NameServers())
		for _, address := range addresses {
			var conn net.Conn
			conn, err = dialer.DialContext(ctx, "tcp", address.String())
			if err == nil {
				_ = conn.Close() // it has no data
				break
			}
		}
		if err != nil {
			found = append(found, Finding{What: fmt.Sprintf("the proxy %s does not answer: %v", entry, err), Do: do})
		}
	}
	return found
}

// proxyHasIPv4 reports whether an entry of the key proxy has an IPv4 address.
func (n *Input) proxyHasIPv4(entry string) bool {
	addresses, _ := resolver.LookUpProxy(entry, n.Config.NameServers()) // checkProxy reports the error
	return slices.ContainsFunc(addresses, func(a netip.AddrPort) bool { return a.Addr().Is4() })
}
