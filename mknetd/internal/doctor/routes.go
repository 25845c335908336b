package doctor

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// anyHost4 is reserved (RFC 5737), like anyHost6.
var anyHost4 = net.ParseIP("203.0.113.254")

// neighbourWait is longer than the kernel's three requests for a neighbour.
const neighbourWait = 4 * time.Second

// checkRoutes finds out why endpoints are offline although the host has a default route. It sends
// no packet.
func checkRoutes(_ context.Context, n *Input) (found []Finding) {
	hasRoute := false
	for _, f := range n.families() {
		far := anyHost4
		if f == endpoint.IPv6 {
			far = anyHost6
		}
		users := slices.DeleteFunc(slices.Clone(n.endpoints), func(ep endpoint.Endpoint) bool { return ep.IP(f).IsZero() || ep.State != endpoint.Ready })
		routes, _ := netlink.RouteGet(far) // checkIPv4 and checkIPv6 report a missing one
		hasRoute = hasRoute || len(routes) > 0
		if len(routes) > 0 && len(users) > 0 {
			found = slices.Concat(found, deadUplink(routes[0], f), n.misrouted(users, f, far))
		}
	}
	if !hasRoute && len(n.endpoints) > 0 {
		n.cannotRun("the host has no default route", remedies["egress-missing"])
	}
	return found
}

func deadUplink(r netlink.Route, f endpoint.Family) []Finding {
	link, err := netlink.LinkByIndex(r.LinkIndex)
	if err != nil {
		return nil
	}
	if link.Attrs().RawFlags&unix.IFF_LOWER_UP == 0 {
		return one(fmt.Sprintf("the %s uplink %s has no carrier, so endpoints cannot reach the internet", f, link.Attrs().Name), "check its cable, switch or VPN: ip -br link")
	}
	// While packets wait, the kernel asks again at once. So the state FAILED may never be seen.
	for end := time.Now().Add(neighbourWait); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		all, _ := netlink.NeighList(r.LinkIndex, netlinkFamily(f)) // no entry, no verdict
		at := slices.IndexFunc(all, func(entry netlink.Neigh) bool { return r.Gw != nil && entry.IP.Equal(r.Gw) })
		if at < 0 || all[at].State&(netlink.NUD_INCOMPLETE|netlink.NUD_FAILED) == 0 {
			return nil
		}
		if all[at].State == netlink.NUD_FAILED {
			break
		}
	}
	return one(fmt.Sprintf("the router %s on %s did not answer the host's last request, so endpoints cannot reach the internet", r.Gw, link.Attrs().Name),
		fmt.Sprintf("ping it, and check the default route: ip neigh show %s", r.Gw))
}

// misrouted names endpoints whose packets a routing rule refuses, as the kill switch of a VPN does.
func (n *Input) misrouted(users []endpoint.Endpoint, f endpoint.Family, far net.IP) []Finding {
	const usualRules = 3                           // local, main and default; IPv6 lacks the last
	rules, _ := netlink.RuleList(netlinkFamily(f)) // a kernel may have no rules
	if len(rules) < usualRules || f == endpoint.IPv4 && len(rules) == usualRules {
		return nil
	}
	routed := func(ep endpoint.Endpoint) bool {
		link, err := netlink.LinkByName(ep.HostLink)
		if err != nil {
			return true // checkObjects reports it
		}
		_, err = netlink.RouteGetWithOptions(far, &netlink.RouteGetOptions{IifIndex: link.Attrs().Index, SrcAddr: ep.IP(f).Address.AsSlice()})
		return err == nil
	}
	if users = slices.DeleteFunc(users, routed); len(users) == 0 {
		return nil
	}
	all, _ := n.differences() // checkObjects reports the error, and damaged links
	users = slices.DeleteFunc(users, func(ep endpoint.Endpoint) bool {
		return routed(ep) || slices.ContainsFunc(all.Differences, func(d api.Difference) bool { return d.Generation == ep.Generation })
	})
	if len(users) == 0 {
		return nil
	}
	return one(fmt.Sprintf("the host's routing rules give %s no %s route to the internet", more(Name(users[0]), len(users)), f),
		"nothing if you want that, or if your firewall marks their packets for another rule. Otherwise look at: ip rule; ip -6 rule")
}
