package cluster

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
)

// A fence is an unreachable route behind the tunnel's routes. It keeps packets to pods from the default
// gateway, and outlives the devices, a flush of the firewall and a start of systemd-networkd.

// fence sets the fences, and the routes of the node's own ranges. It takes the ranges of other nodes
// from the memory, because t lacks IPv6 if the tunnel cannot carry it, while pods still use it.
func (n *Node) fence(t topology) (err error) {
	hasNode := func(r netip.Prefix) bool {
		inside := func(m machine) bool { return r.Contains(m.Addr) || r.Contains(m.IPv6.Addr) }
		return inside(t.Self) || slices.ContainsFunc(t.Others, inside)
	}
	if i := slices.IndexFunc(n.cfg.ClusterCIDRs, hasNode); i >= 0 {
		err = fmt.Errorf("kubernetes.clusterCIDRs: %s has the address of a node: list only ranges of pods", n.cfg.ClusterCIDRs[i])
	}
	fences := slices.DeleteFunc(slices.Concat(n.cfg.ClusterCIDRs, n.seenRanges()), hasNode)
	if n.cfg.Encrypt == encryptRequire {
		fences = slices.Concat(fences, n.memory.Others, n.memory.Others6)
	}
	if !n.routesRange6() {
		fences = slices.DeleteFunc(fences, func(r netip.Prefix) bool { return r.Addr().Is6() })
	}
	return errors.Join(err, routeOwnRanges(t.Self.ranges(), fences...))
}

func (n *Node) routesRange6() bool { return n.cfg.routesIPv6() && n.memory.Range6.IsValid() }

// unfenced returns this node's ranges that clusterCIDRs should cover and does not. The ranges of
// future nodes then lack a fence too. No object of Kubernetes has the cluster's whole range.
func (n *Node) unfenced() (ranges []netip.Prefix) {
	if n.cfg.Encrypt != encryptRequire {
		return nil
	}
	if ranges = append(ranges, n.memory.Range); n.routesRange6() {
		ranges = append(ranges, n.memory.Range6)
	}
	return slices.DeleteFunc(ranges, func(r netip.Prefix) bool { return slices.ContainsFunc(n.cfg.ClusterCIDRs, r.Overlaps) })
}

// seenRanges stands in for clusterCIDRs. It has the ranges of deleted Nodes too, because pods go on
// sending to them.
func (n *Node) seenRanges() []netip.Prefix {
	if len(n.unfenced()) == 0 {
		return nil
	}
	return merge(slices.Concat(n.memory.Seen, n.memory.Others, n.memory.Others6))
}

// missingFences tells doctor the result of unfenced.
func (t topology) missingFences() []Outage {
	if len(t.Unfenced) == 0 {
		return nil
	}
	return []Outage{{
		"packets to the pods of a new node leave in clear until mknetd has seen its Node: kubernetes.clusterCIDRs does not cover " + joined(t.Unfenced),
		"set kubernetes.clusterCIDRs (Helm: clusterCIDRs) to the ranges in --cluster-cidr of kube-controller-manager",
	}}
}
