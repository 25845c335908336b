package cluster

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/kernel/tunnel"
)

// reserveRanges keeps packets to pods from the default gateway. It takes the ranges of other nodes
// from the memory, because t lacks IPv6 if the tunnel cannot carry it, while pods still use it.
func (n *Node) reserveRanges(t tunnel.Topology) (err error) {
	hasNode := func(r netip.Prefix) bool {
		inside := func(m tunnel.Node) bool { return r.Contains(m.Addr) || r.Contains(m.IPv6.Addr) }
		return inside(t.Self) || slices.ContainsFunc(t.Others, inside)
	}
	if i := slices.IndexFunc(n.cfg.ClusterCIDRs, hasNode); i >= 0 {
		err = fmt.Errorf("kubernetes.clusterCIDRs: %s has the address of a node: list only ranges of pods",
			n.cfg.ClusterCIDRs[i])
	}
	ranges := slices.DeleteFunc(slices.Concat(n.cfg.ClusterCIDRs, n.seenRanges()), hasNode)
	if n.cfg.Encrypt == encryptRequire {
		ranges = slices.Concat(ranges, n.memory.Others, n.memory.Others6)
	}
	if !n.routesRange6() {
		ranges = slices.DeleteFunc(ranges, func(r netip.Prefix) bool { return r.Addr().Is6() })
	}
	return errors.Join(err, tunnel.Reserve(t.Self.Ranges(), ranges))
}

func (n *Node) routesRange6() bool { return n.cfg.routesIPv6() && n.memory.Range6.IsValid() }

// uncoveredRanges returns this node's ranges that clusterCIDRs should cover and does not. The ranges of
// future nodes are then not reserved. No object of Kubernetes has the cluster's whole range.
func (n *Node) uncoveredRanges() (ranges []netip.Prefix) {
	if n.cfg.Encrypt != encryptRequire {
		return nil
	}
	ranges = append(ranges, n.memory.Range)
	if n.routesRange6() {
		ranges = append(ranges, n.memory.Range6)
	}
	return slices.DeleteFunc(ranges, func(r netip.Prefix) bool {
		return slices.ContainsFunc(n.cfg.ClusterCIDRs, r.Overlaps)
	})
}

// seenRanges stands in for clusterCIDRs. It has the ranges of deleted Nodes too, because pods go on
// sending to them.
func (n *Node) seenRanges() []netip.Prefix {
	if len(n.uncoveredRanges()) == 0 {
		return nil
	}
	return merge(slices.Concat(n.memory.Seen, n.memory.Others, n.memory.Others6))
}
