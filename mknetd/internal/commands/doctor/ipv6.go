package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"mknet/internal/text/cure"
	"mknet/internal/text/quote"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/records"
	"mknet/mknetd/internal/restart"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// dualStack returns true if a key or an endpoint has IPv6. Otherwise doctor leaves IPv6 alone.
func (n *Input) dualStack() bool {
	return n.Config.DualStack() || n.Config.Kubernetes.Enabled() && n.Config.Kubernetes.IPv6 ||
		slices.ContainsFunc(n.withStandIns(), endpoint.Endpoint.DualStack)
}

// families returns the families that the node uses.
func (n *Input) families() []endpoint.Family {
	if n.dualStack() && links.HasIPv6() {
		return []endpoint.Family{endpoint.IPv4, endpoint.IPv6}
	}
	return []endpoint.Family{endpoint.IPv4}
}

func checkIPv6(ctx context.Context, n *Input) []Finding {
	switch {
	case !n.dualStack():
		return nil
	case !links.HasIPv6() && n.daemonErr == nil:
		n.cannotRun("the kernel has no IPv6", n.runAllChecks())
		return nil // checkHealth reports it
	case !links.HasIPv6():
		return oneFor("no-ipv6",
			"the configuration has IPv6, but the kernel has none",
			"boot it without ipv6.disable=1 and with CONFIG_IPV6, or remove the IPv6 ranges: "+cure.Edit(n.ConfigAt))
	case n.sysctl("ipv6/conf/all/disable_ipv6") != 0 && n.sysctl("ipv6/conf/default/disable_ipv6") != 0:
		return oneFor("ipv6-disabled", "IPv6 is disabled on this host, so new dual-stack endpoints do not start",
			"remove the IPv6 ranges from "+n.ConfigAt+", or enable it: "+
				cure.AsRoot("sysctl -w net.ipv6.conf.all.disable_ipv6=0"))
	}
	if unused := restart.NewIPv6(n.Config); len(unused) > 0 && n.daemonErr == nil {
		return oneFor("range-unused",
			fmt.Sprintf("%s has the range %s, but mknetd was started without it", n.ConfigAt, unused[0]),
			"new endpoints get addresses from it if you "+n.restartDaemon())
	}
	users := n.usersOf(endpoint.IPv6)
	if len(users) == 0 {
		return nil
	}
	found := n.replies6(users)
	dual := slices.DeleteFunc(users, isStandIn)
	if len(dual) == 0 {
		return found
	}
	return slices.Concat(n.uplink6(), found, n.oldAgents(ctx, dual), n.openACLs(ctx, dual))
}

// uplink6 looks at the way to other machines.
func (n *Input) uplink6() []Finding {
	_, err := links.New().UplinkIn(endpoint.IPv6, "") // the key egress does not bind pods
	if err != nil {
		_, err = n.egress6()
	}
	if errors.Is(err, links.ErrNoUplink) {
		if n.Config.Kubernetes.Enabled() {
			return nil // many clusters use IPv6 only inside
		}
		do := "nothing if you want that. Otherwise give the host an IPv6 address and a default route: ip -6 route"
		if four, _ := n.egress(); n.sysctl("ipv6/conf/"+four.Name+"/forwarding") != 0 && n.sysctl("ipv6/conf/"+four.Name+"/accept_ra") == 1 {
			do = fmt.Sprintf("another program has made %s a router, so it ignores advertisements: %s",
				four.Name, cure.AsRoot("sysctl -w "+quote.Word("net/ipv6/conf/"+four.Name+"/accept_ra=2")))
		}
		return oneFor("no-uplink", "the host has no IPv6 uplink, so endpoints reach other machines by IPv4 only", do)
	}
	if err != nil {
		return n.unreadable("the IPv6 routes cannot be read: " + err.Error())
	}
	return nil
}

// oldAgents names children that have an IPv6 address on the host, but not inside.
func (n *Input) oldAgents(ctx context.Context, dual []endpoint.Endpoint) []Finding {
	var without []endpoint.Endpoint
	var why string
	for _, ep := range dual {
		if !ep.Mode.HasShim() || ep.Binding == nil {
			continue
		}
		if reply, _ := n.client.Counters(ctx, ep.Generation); reply.NoIPv6 != "" { // fails before the shim's first report
			if without = append(without, ep); why == "" {
				why = reply.NoIPv6
			}
		}
	}
	if len(without) == 0 {
		return nil
	}
	return oneFor("child-lacks-ipv6",
		fmt.Sprintf("a child kernel has IPv4 only: %s: %s", more(records.Name(without[0]), len(without)), why),
		"nothing if it needs no IPv6. Otherwise correct that, and start the child again: "+
			n.showCommand(without[0].Generation))
}

// openACLs names NetworkACLs of dual-stack endpoints that deny hosts in one family only. They
// may be older than the endpoints' IPv6, so that no `apply` has warned.
func (n *Input) openACLs(ctx context.Context, dual []endpoint.Endpoint) (found []Finding) {
	documents, err := n.client.Policies(ctx, string(policy.KindNetworkACL), "")
	if !n.hasCause("no-data-path") {
		n.noteError(err, n.runAllChecks())
	}
	if err != nil || len(documents) == 0 { // a node without a data path has no policies
		return nil
	}
	attached, err := n.client.PoliciesByAddress(ctx)
	n.noteError(err, n.runAllChecks())
	for _, d := range documents {
		objects, _ := policy.Parse([]byte(d.Manifest)) // mknetd has accepted it
		for _, o := range objects {
			users := slices.DeleteFunc(slices.Clone(dual), func(ep endpoint.Endpoint) bool { return !slices.Contains(attached[ep.Address], o.Key().String()) })
			if gaps := policy.FamilyGaps(o); len(gaps) > 0 && len(users) > 0 {
				found = append(found, finding("acl-gap",
					fmt.Sprintf("%s can pass a denial in the other family: %s",
						more(records.Name(users[0]), len(users)), gaps[0]),
					"correct the document: "+n.mknetd("policy", "get", o.Key().String())))
			}
		}
	}
	return found
}
