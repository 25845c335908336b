package cluster

import (
	"fmt"
	"net/netip"
	"slices"

	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/mknetd/internal/optional/cluster/kubeapi"
)

// This file handles a Node with the API server's address in its pod range.

const adviceForPodRange = "correct --cluster-cidr of kube-controller-manager, and let that node join again"

// checkOwnRanges refuses a pod range if its unreachable route would hide the API server.
func (n *Node) checkOwnRanges(self tunnel.Node) error {
	for _, r := range self.Ranges() {
		used := r.Addr().Is4() || n.cfg.routesIPv6()
		if used && n.verdicts.path.ConfiguredIn(r) {
			return fmt.Errorf("node %s: its pod range %s has the API server's address: %s",
				n.cfg.Node, r, adviceForPodRange)
		}
	}
	return nil
}

// withoutUnrouted leaves out a node if its routes would take the packets to the API server. It stores
// their ranges, because under "require" no packet to them may leave in clear.
func (n *Node) withoutUnrouted(others []tunnel.Node) (routed []tunnel.Node, _ error) {
	var unrouted []netip.Prefix
	for _, m := range others {
		if slices.ContainsFunc(m.Ranges(), n.verdicts.path.ConfiguredIn) {
			unrouted = append(unrouted, m.Ranges()...)
		} else {
			routed = append(routed, m)
		}
	}
	if slices.Equal(unrouted, n.memory.Unrouted) {
		return routed, nil
	}
	n.memory.Unrouted = unrouted
	return routed, n.saveMemory()
}

// partsAround returns prefixes with all addresses of r but the needed ones.
func partsAround(r netip.Prefix, needed []kubeapi.Hop) []netip.Prefix {
	inside := slices.DeleteFunc(slices.Clone(needed), func(h kubeapi.Hop) bool { return !r.Contains(h.Addr) })
	if len(inside) == 0 {
		return []netip.Prefix{r}
	}
	if r.IsSingleIP() {
		return nil
	}
	bytes := r.Addr().AsSlice()
	bytes[r.Bits()/8] |= 0x80 >> (r.Bits() % 8)
	middle, _ := netip.AddrFromSlice(bytes)
	lower := netip.PrefixFrom(r.Addr(), r.Bits()+1)
	upper := netip.PrefixFrom(middle, r.Bits()+1)
	return append(partsAround(lower, inside), partsAround(upper, inside)...)
}

// unrouted tells doctor the result of withoutUnrouted.
func (t topology) unrouted() []Outage {
	if len(t.Unrouted) == 0 {
		return nil
	}
	const why = ", because that node's pod range has the API server's address"
	return []Outage{{"no route leads to the pods in " + rangesText(t.Unrouted) + why, adviceForPodRange}}
}
