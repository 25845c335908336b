package cluster

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"mknet/spec/endpoint"
)

// peer is a node of the cluster.
type peer struct {
	Addr  netip.Addr   // the node's InternalIP, or else its ExternalIP
	Range netip.Prefix // the node's pod range
}

// machine is a peer with the rest that mknetd needs of its Node.
type machine struct {
	peer
	Name      string
	dualStack bool
}

func machineOf(node *corev1.Node) machine {
	// Kubernetes allows one range of each family.
	return machine{peer: peerOf(node), Name: node.Name, dualStack: len(node.Spec.PodCIDRs) > 1}
}

// peerOf returns the first IPv4 address and pod range of a Node. They are invalid if
// the Node has none yet.
func peerOf(node *corev1.Node) (p peer) {
	for _, kind := range []corev1.NodeAddressType{corev1.NodeInternalIP, corev1.NodeExternalIP} {
		for _, a := range node.Status.Addresses {
			if addr, err := netip.ParseAddr(a.Address); err == nil && addr.Is4() && !addr.IsUnspecified() && !addr.IsLoopback() && a.Type == kind && !p.Addr.IsValid() {
				p.Addr = addr
			}
		}
	}
	for _, s := range append([]string{node.Spec.PodCIDR}, node.Spec.PodCIDRs...) {
		if r, err := netip.ParsePrefix(s); err == nil && r.Addr().Is4() && !p.Range.IsValid() {
			p.Range = r.Masked()
		}
	}
	return p
}

// tunnelAddr is the node's own address in its pod range. No pod gets it. The node uses
// it as source for packets to pods of other nodes, so that the replies come back
// through the tunnel.
func (p peer) tunnelAddr() netip.Addr { return p.Range.Addr() }

// mac returns the MAC address of the node's VXLAN device. It contains the node's
// address, so that other nodes can compute it.
func (p peer) mac() endpoint.MAC {
	a := p.Addr.As4()
	return endpoint.MAC{0x02, 0x6d, a[0], a[1], a[2], a[3]}
}

// merge returns the shortest list of prefixes with the same addresses, sorted.
func merge(ranges []netip.Prefix) []netip.Prefix {
	ranges = slices.Clone(ranges)
	slices.SortFunc(ranges, netip.Prefix.Compare)
	var out []netip.Prefix
	for _, r := range ranges {
		if len(out) > 0 && out[len(out)-1].Overlaps(r) {
			continue // the wider one comes first
		}
		out = append(out, r)
		for len(out) > 1 {
			a, b := out[len(out)-2], out[len(out)-1]
			both := netip.PrefixFrom(a.Addr(), a.Bits()-1).Masked()
			if a.Bits() != b.Bits() || !both.Contains(b.Addr()) {
				break
			}
			out = append(out[:len(out)-2], both)
		}
	}
	return out
}
