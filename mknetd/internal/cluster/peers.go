package cluster

import (
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"mknet/spec/endpoint"
)

// peer is a node of the cluster in one family.
type peer struct {
	Addr  netip.Addr   // the node's InternalIP, or else its ExternalIP
	Range netip.Prefix // the node's pod range
}

// machine is a node with all that mknetd needs of its Node.
type machine struct {
	peer      // in IPv4
	IPv6 peer `json:",omitzero"`
	Name string

	key     string // its keyAnnotation, unchecked
	created time.Time
}

func machineOf(node *corev1.Node) machine {
	return machine{
		peer: peerOf(node, endpoint.IPv4), IPv6: peerOf(node, endpoint.IPv6), Name: node.Name,
		key: node.Annotations[keyAnnotation], created: node.CreationTimestamp.UTC(),
	}
}

// peerOf returns the first address and pod range of a Node in a family. They are invalid if
// the Node has none.
func peerOf(node *corev1.Node, f endpoint.Family) (p peer) {
	for _, kind := range []corev1.NodeAddressType{corev1.NodeInternalIP, corev1.NodeExternalIP} {
		for _, a := range node.Status.Addresses {
			if addr, ok := parseAddr(a.Address); ok && endpoint.FamilyOf(addr) == f && reachable(addr) && a.Type == kind && !p.Addr.IsValid() {
				p.Addr = addr
			}
		}
	}
	for _, s := range append([]string{node.Spec.PodCIDR}, node.Spec.PodCIDRs...) {
		if r, err := netip.ParsePrefix(s); err == nil && endpoint.FamilyOf(r.Addr()) == f && !r.Addr().Is4In6() && !p.Range.IsValid() {
			p.Range = r.Masked()
		}
	}
	return p
}

// parseAddr reads an address of the API server. No packet has a zone or a mapped address.
func parseAddr(text string) (netip.Addr, bool) {
	a, err := netip.ParseAddr(text)
	return a, err == nil && a.Zone() == "" && !a.Is4In6()
}

func reachable(a netip.Addr) bool {
	return !a.IsUnspecified() && !a.IsLoopback() && (a.Is4() || a.IsGlobalUnicast())
}

// ranges returns the node's pod ranges, IPv4 first.
func (m machine) ranges() []netip.Prefix {
	return slices.DeleteFunc([]netip.Prefix{m.Range, m.IPv6.Range}, func(r netip.Prefix) bool { return !r.IsValid() })
}

// gateway returns the next hop for a pod range of the node on the VXLAN device. In IPv6 it is
// link-local, because the kernel refuses another one if a route of the host covers it.
func (p peer) gateway(to netip.Prefix) netip.Addr {
	if to.Addr().Is4() {
		return to.Addr()
	}
	a := p.Addr.As4()
	return netip.AddrFrom16([16]byte{0xfe, 0x80, 12: a[0], a[1], a[2], a[3]})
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
