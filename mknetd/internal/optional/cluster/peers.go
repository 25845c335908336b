package cluster

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/spec/endpoint"
)

// nodeList has the Nodes of the cluster. It is safe for concurrent use.
type nodeList struct {
	mu    sync.Mutex
	self  tunnel.Node               // stays if its Node is deleted
	byUID map[types.UID]tunnel.Node // with this node
}

func (l *nodeList) set(uid types.UID, node tunnel.Node, isSelf bool) (before tunnel.Node) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if isSelf {
		l.self = node
	}
	before = l.byUID[uid]
	l.byUID[uid] = node
	return before
}

func (l *nodeList) remove(uid types.UID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.byUID, uid)
}

// routable returns this node and, by name, the others that can have a route. The Node of a
// replaced machine may still claim our address or range.
func (l *nodeList) routable(ipv6 bool) (self tunnel.Node, others []tunnel.Node) {
	l.mu.Lock()
	defer l.mu.Unlock()
	self = l.self
	for _, m := range l.byUID {
		if !m.Addr.IsValid() || !m.Range.IsValid() || m.Addr == self.Addr || m.Range.Overlaps(self.Range) {
			continue
		}
		if !ipv6 || !self.IPv6.Range.IsValid() || m.IPv6.Range.Overlaps(self.IPv6.Range) {
			m.IPv6 = tunnel.Addresses{}
		}
		others = append(others, m)
	}
	slices.SortFunc(others, func(a, b tunnel.Node) int { return cmp.Compare(a.Name, b.Name) })
	return self, others
}

func describeNode(node *corev1.Node) tunnel.Node {
	return tunnel.Node{
		Name:      node.Name,
		Addresses: tunnel.Addresses{Addr: addressOf(node, endpoint.IPv4), Range: podRangeOf(node, endpoint.IPv4)},
		IPv6:      tunnel.Addresses{Addr: addressOf(node, endpoint.IPv6), Range: podRangeOf(node, endpoint.IPv6)},
		Key:       node.Annotations[keyAnnotation],
		Created:   node.CreationTimestamp.UTC(),
	}
}

// addressOf returns the first InternalIP of a Node in a family, or else its ExternalIP.
func addressOf(node *corev1.Node, f endpoint.Family) netip.Addr {
	for _, kind := range []corev1.NodeAddressType{corev1.NodeInternalIP, corev1.NodeExternalIP} {
		for _, a := range node.Status.Addresses {
			addr, err := netip.ParseAddr(a.Address)
			if err == nil && a.Type == kind && endpoint.FamilyOf(addr) == f && isRoutable(addr) {
				return addr
			}
		}
	}
	return netip.Addr{}
}

func podRangeOf(node *corev1.Node, f endpoint.Family) netip.Prefix {
	for _, text := range append([]string{node.Spec.PodCIDR}, node.Spec.PodCIDRs...) {
		r, err := netip.ParsePrefix(text)
		if err == nil && endpoint.FamilyOf(r.Addr()) == f && !r.Addr().Is4In6() {
			return r.Masked()
		}
	}
	return netip.Prefix{}
}

// isRoutable returns true if a packet from another machine can have this destination.
func isRoutable(a netip.Addr) bool {
	if a.Is4() {
		return !a.IsUnspecified() && !a.IsLoopback()
	}
	return a.IsGlobalUnicast() && a.Zone() == "" && !a.Is4In6()
}

// checkSelf returns an error if this node cannot be a part of the cluster.
func checkSelf(m tunnel.Node, cfg Config) error {
	const alone = "mknet does not support IPv6 alone"
	switch {
	case !m.Range.IsValid() && m.IPv6.Range.IsValid():
		return fmt.Errorf("node %s has only the IPv6 pod range %s, and %s: "+
			"add an IPv4 range to --cluster-cidr of kube-controller-manager, and let the node join again",
			cfg.Node, m.IPv6.Range, alone)
	case !m.Addr.IsValid() && m.IPv6.Addr.IsValid():
		return fmt.Errorf("node %s has only the IPv6 address %s, and %s: "+
			"add an IPv4 address to --node-ip of kubelet", cfg.Node, m.IPv6.Addr, alone)
	case !m.Addr.IsValid() || !m.Range.IsValid():
		return fmt.Errorf("node %s needs an InternalIP or ExternalIP, and a podCIDR (IPv4)", cfg.Node)
	}
	return nil
}

// checkIPv6 returns an error if IPv6 cannot work on a node that has a range for it.
func checkIPv6(m tunnel.Node, cfg Config, mtuBytes int) error {
	switch {
	case !m.IPv6.Range.IsValid():
	case !hasTwins(m.IPv6.Range, m.Range):
		return fmt.Errorf("node %s: its pod range %s has fewer addresses than %s: "+
			"lower --node-cidr-mask-size-ipv6 of kube-controller-manager, and let the node join again",
			cfg.Node, m.IPv6.Range, m.Range)
	case cfg.Direct && !m.IPv6.Addr.IsValid():
		return fmt.Errorf("node %s has no IPv6 address, which direct routes need: "+
			"add one to --node-ip of kubelet, or set kubernetes.routes: vxlan", cfg.Node)
	case mtuBytes < endpoint.MinMTU6:
		return fmt.Errorf("packets between pods can have %d bytes, and IPv6 needs %d: "+
			"raise the MTU of the NIC with %s", mtuBytes, endpoint.MinMTU6, m.Addr)
	}
	return nil
}
