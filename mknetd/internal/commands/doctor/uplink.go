package doctor

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/vishvananda/netlink"

	"mknet/internal/text/cure"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
)

// checkIPv4 names endpoints that have only IPv4 on a host without it.
func checkIPv4(_ context.Context, n *Input) []Finding {
	host := links.New()
	_, none := host.Uplink("")
	lacks, err := host.LacksIPv4()
	if err != nil {
		return n.unreadable("the IPv4 routes cannot be read: " + err.Error())
	}
	if !lacks {
		return nil
	}
	_, none6 := host.UplinkIn(endpoint.IPv6, "")
	single := slices.DeleteFunc(n.withStandIns(), endpoint.Endpoint.DualStack)
	who := "endpoints"
	switch {
	case none != nil && none6 != nil:
		n.cannotRun("the host has no uplink", uplinkAdvice)
		return nil // checkHealth reports a host without any uplink
	case slices.ContainsFunc(n.Config.Proxy, n.proxyHasIPv4):
		return nil // checkProxy tests that way out
	case len(single) > 0:
		who = nameAffected(single, "")
	case n.dualStack() && routesAll6():
		return nil
	}
	return one("the host has no IPv4 default route, so "+who+" cannot reach the internet",
		"nothing if you want that. Otherwise add the route, which `ip route` lacks. If the host has only IPv6, set prefix6 and childPool6 in "+n.ConfigAt+
			", and make the endpoints again after you "+n.restartDaemon())
}

// routesAll6 returns true if the host has an IPv6 route to the internet. It sends no packet.
func routesAll6() bool {
	_, err := netlink.RouteGet(anyHost6)
	return err == nil
}

// anyHost6 is reserved (RFC 9637), so only a route for the whole internet leads there.
var anyHost6 = net.ParseIP("3fff::1")

// replies6 finds out why IPv6 packets can leave, but no reply comes back.
func (n *Input) replies6(dual []endpoint.Endpoint) []Finding {
	routed := slices.DeleteFunc(slices.Clone(dual), func(ep endpoint.Endpoint) bool {
		return n.Config.Masquerade6 && (ep.Mode.IsChild() || ep.IPMasq)
	})
	routes, err := netlink.RouteGet(anyHost6)
	if err != nil || len(routes) == 0 { // connections are refused at once
		return nil
	}
	// NAT chooses the source as the host does. Without a better one, that is a gateway of our pools.
	source, _ := netip.AddrFromSlice(routes[0].Src)
	if len(routed) < len(dual) && (!source.IsGlobalUnicast() || slices.ContainsFunc(dual, func(ep endpoint.Endpoint) bool { return ep.HostAddress6() == source })) {
		return oneFor("no-nat-address",
			"the host has an IPv6 default route, but no address for NAT, so IPv6 connections of endpoints hang",
			"give the uplink a global address, or remove the route: ip -6 addr; ip -6 route")
	}
	uplink, err := netlink.LinkByIndex(routes[0].LinkIndex)
	if err != nil || len(routed) == 0 {
		return nil
	}
	return n.unproxied(uplink.Attrs(), routed)
}

// unproxied names endpoints without NAT for which the router asks on the uplink, and gets no answer.
func (n *Input) unproxied(uplink *netlink.LinkAttrs, routed []endpoint.Endpoint) []Finding {
	networks, err := links.New().Networks()
	if err != nil {
		return n.unreadable("the IPv6 routes cannot be read: " + err.Error())
	}
	proxied, at := map[string]bool{}, "ipv6/conf/"+uplink.Name
	// The kernel's proxy ignores force_forwarding (net/ipv6/ndisc.c, ndisc_recv_ns).
	if n.sysctl(at+"/forwarding") != 0 && n.sysctl(at+"/proxy_ndp")+n.sysctl("ipv6/conf/all/proxy_ndp") != 0 {
		entries, _ := netlink.NeighProxyList(uplink.Index, netlink.FAMILY_V6) // after an error all count as missing
		for _, entry := range entries {
			proxied[entry.IP.String()] = true
			addr, _ := netip.AddrFromSlice(entry.IP)
			// An administrator may add each address when it is needed.
			routed = slices.DeleteFunc(routed, func(ep endpoint.Endpoint) bool {
				return isStandIn(ep) && ep.IPv6.Subnet.Contains(addr)
			})
		}
	}
	cut := slices.DeleteFunc(routed, func(ep endpoint.Endpoint) bool {
		return proxied[ep.IPv6.Address.String()] || !slices.ContainsFunc(networks, func(on links.Network) bool {
			return on.Link == uplink.Index && on.Prefix.Bits() > 0 && on.Prefix.Contains(ep.IPv6.Address)
		})
	})
	if len(cut) == 0 {
		return nil
	}
	enable := fmt.Sprintf("sysctl -w %s %s net.ipv6.conf.all.proxy_ndp=1",
		quote.Word("net/"+at+"/accept_ra=2"), quote.Word("net/"+at+"/forwarding=1"))
	proxy := fmt.Sprintf("ip -6 neigh replace proxy %s dev %s", cut[0].IPv6.Address, quote.Word(uplink.Name))
	otherwise := "Otherwise, for each address: " + cure.AsRoot(enable, proxy)
	if isStandIn(cut[0]) {
		otherwise = "Otherwise add the pool's addresses to the NDP proxy as docs/reference/host.md shows, after: " +
			cure.AsRoot(enable)
	}
	return oneFor("no-ndp-proxy",
		fmt.Sprintf("the kernel is no NDP proxy for an address without NAT in the on-link prefix of %s, so replies may not arrive: %s", uplink.Name, nameAffected(cut, "")),
		"nothing if ndppd runs. If your network routes the prefix to this host, make the host's address a /128. "+
			otherwise)
}
