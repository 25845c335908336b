package doctor

import (
	"context"
	"os"
	"strings"

	"mknet/mknetd/internal/hostdns"
	"mknet/spec/endpoint"
)

// checkDNS says nothing on a host without children: a pod's runtime writes its resolv.conf.
func checkDNS(_ context.Context, n *Node) []Finding {
	var without []endpoint.Endpoint
	for _, ep := range n.endpoints {
		if ep.Mode.IsChild() && len(hostdns.Usable(ep.DNS.Nameservers)) == 0 {
			without = append(without, ep)
		}
	}
	if len(without) == 0 {
		return nil
	}
	what := "a child kernel has no DNS server: " + more(Name(without[0]), len(without))
	if now := hostdns.ForChild(endpoint.DNS{}, n.Config.Resolver, os.DirFS("/")); len(now.Nameservers) > 0 {
		return one(what, "unless it has its own resolv.conf, make its container again: new children get "+strings.Join(now.Nameservers, ", "))
	}
	return one(what+". This host names none that a child can reach (IPv4, not loopback)",
		"set resolver.nameservers in "+n.ConfigAt+", restart mknetd, and make the container again")
}
