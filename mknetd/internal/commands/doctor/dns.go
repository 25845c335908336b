package doctor

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/hostdns"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/spec/endpoint"
)

// checkDNS checks the DNS servers of children. A pod's runtime writes its resolv.conf.
func checkDNS(_ context.Context, n *Input) []Finding {
	return append(missingServers(n), closedServers(n)...)
}

// childrenForDNS returns the children and their stand-in. A host that runs only pods needs no server for children.
func (n *Input) childrenForDNS() []endpoint.Endpoint {
	isChild := func(ep endpoint.Endpoint) bool { return ep.Mode.IsChild() }
	if len(n.endpoints) > 0 && !slices.ContainsFunc(n.endpoints, isChild) {
		return nil
	}
	return slices.DeleteFunc(n.withStandIns(), func(ep endpoint.Endpoint) bool { return !isChild(ep) })
}

// closedServers names children whose servers are all behind a link that the firewall closes to
// them, such as a DNS container on Docker's bridge.
func closedServers(n *Input) []Finding {
	var cut []endpoint.Endpoint
	routes := map[string]serverRoute{}
	for _, ep := range n.childrenForDNS() {
		servers := hostdns.Usable(ep.DNS.Nameservers, ep.DualStack())
		// With podAccess, the server may be a pod or a Service.
		if ep.PodAccess == endpoint.Allow || len(servers) == 0 {
			continue
		}
		if !slices.ContainsFunc(servers, func(server string) bool {
			if _, known := routes[server]; !known {
				routes[server] = n.routeTo(server)
			}
			return routes[server] == serverRoute{}
		}) {
			cut = append(cut, ep)
		}
	}
	if len(cut) == 0 {
		return nil
	}
	redirected, _ := datapath.WithNames(n.Config.PinDir()) // mknet's resolver answers these
	cut = slices.DeleteFunc(cut, func(ep endpoint.Endpoint) bool { return slices.Contains(redirected, ep.Address) })
	cut = slices.DeleteFunc(cut, func(ep endpoint.Endpoint) bool {
		var unknown error
		for _, server := range hostdns.Usable(ep.DNS.Nameservers, ep.DualStack()) {
			unknown = cmp.Or(unknown, routes[server].err)
		}
		if !isStandIn(ep) {
			n.noteError(unknown, n.runAllChecks())
		}
		return unknown != nil
	})
	if len(cut) == 0 {
		return nil
	}
	server := hostdns.Usable(cut[0].DNS.Nameservers, cut[0].DualStack())[0]
	return oneFor("server-unreachable",
		fmt.Sprintf("a child kernel cannot reach its DNS server: %s. %s is behind %s, which is no egress",
			nameAffected(cut, ""), server, routes[server].closedLink), n.serverAdvice(cut[0]))
}

// serverAdvice says how a child gets other DNS servers.
func (n *Input) serverAdvice(ep endpoint.Endpoint) string {
	const reachable = " to an address of this host or of another machine"
	setKey := "set resolver.nameservers in " + n.ConfigAt + reachable
	switch {
	case isStandIn(ep):
		return "nothing if this host starts no children, or if their CNI network names servers. Otherwise " +
			setKey + ", and " + n.restartDaemon()
	case ep.BaseDNS == nil && len(ep.DNS.Nameservers) > 0:
		return "set dns.nameservers in its CNI network" + reachable + ", and make the container again: " +
			n.showCommand(ep.Generation)
	case hostdns.Base(&ep) == nil:
		return setKey + ". Make the container again after you " + n.restartDaemon()
	case ep.Mode.HasNIC():
		return setKey + ". Renew the guest's DHCP lease after you " + n.restartDaemon()
	}
	return setKey + "; the running child gets the new servers if you " + n.restartDaemon()
}

// serverRoute says what may keep a child from a DNS server. It is zero if the server is on this host
// or behind an egress.
type serverRoute struct {
	closedLink string
	err        error // other checks report a missing route or egress
}

func (n *Input) routeTo(server string) serverRoute {
	egress, err := n.egress()
	routes, routeErr := netlink.RouteGet(net.ParseIP(server))
	if len(routes) > 0 && routes[0].Type == unix.RTN_LOCAL {
		return serverRoute{}
	}
	if err != nil || len(routes) == 0 {
		return serverRoute{err: fmt.Errorf("find the route to the DNS server %s: %w", server, cmp.Or(routeErr, err))}
	}
	link, err := netlink.LinkByIndex(routes[0].LinkIndex)
	if err != nil || slices.Contains(egress.Names(), link.Attrs().Name) {
		return serverRoute{}
	}
	return serverRoute{closedLink: link.Attrs().Name}
}

func missingServers(n *Input) []Finding {
	var without []endpoint.Endpoint
	for _, ep := range n.childrenForDNS() {
		if len(hostdns.Usable(ep.DNS.Nameservers, ep.DualStack())) == 0 {
			without = append(without, ep)
		}
	}
	if len(without) == 0 {
		return nil
	}
	what := "a child kernel has no DNS server: " + nameAffected(without, "")
	now := hostdns.ForChild(endpoint.DNS{}, n.Config.Resolver, n.Config.ChildPool6.IsValid(), os.DirFS("/"))
	if len(now.Nameservers) > 0 && !isStandIn(without[0]) {
		return oneFor("servers-late", what, "the host names "+strings.Join(now.Nameservers, ", ")+
			" now. If the child does not get them within a few seconds, and has no resolv.conf of its own, make its container again: "+
			n.showCommand(without[0].Generation))
	}
	return oneFor("no-servers",
		what+". This host names none that a child can reach (not loopback; IPv6 only with childPool6)",
		n.serverAdvice(without[0]))
}
