// Package tunnel connects the pods of a node with those of other nodes: by direct routes, by VXLAN,
// or by VXLAN inside WireGuard. It knows no Kubernetes types and writes no files.
//
// The caller describes the cluster as a [Topology], and repeats these steps. Their order loses no packet:
//
//  1. [Reserve] keeps packets to pods away from the default gateway.
//  2. [WireGuard.Update] makes that device and its peers, and chooses the way to each node.
//  3. [PlanFor] lists all other objects, and [Apply] makes them. One forwarding entry switches a node.
//  4. The caller publishes the key, which invites the other nodes, or withdraws it.
//  5. A later Update removes the peers that are no longer used, and last the device.
//
// Meanwhile a [Monitor] checks with packets that WireGuard works.
//
// WireGuard carries the packets of the VXLAN device, and nothing else. The routes to pods stay on
// the VXLAN device, because the kernel ends a masqueraded connection if its interface changes.
package tunnel

import (
	"net/netip"
	"slices"
	"time"

	"mknet/spec/endpoint"
)

// Topology is the cluster as one node routes it. Its JSON is stored, so fields keep their names.
type Topology struct {
	Self     Node
	Others   []Node
	Port     int // of VXLAN; 0 with direct routes
	MTUBytes int // of packets between pods of two nodes

	Encryption Encryption `json:",omitzero"`
	Underlay   Underlay   `json:"-"`
}

// Underlay is this node's end of the network between the nodes.
type Underlay struct {
	Local    netip.Addr // invalid if a NAT has the node's address, as for public ones in clouds
	MTUBytes int
}

// Node is a machine of the cluster.
type Node struct {
	Addresses           // in IPv4
	IPv6      Addresses `json:",omitzero"`
	Name      string

	Key     string    `json:"-"` // its published WireGuard key, unchecked
	Created time.Time `json:"-"`
	State   State     `json:"-"`
}

// State says if a node should reply.
type State int

const (
	Joining State = iota // neither of the others is known
	Serving              // it runs pods
	Down
)

// Addresses are those of a node in one family.
type Addresses struct {
	Addr  netip.Addr   // of the node itself
	Range netip.Prefix // of its pods
}

// TunnelAddr is the node's own address in its pod range. No pod gets it. The node uses it as
// source for packets to pods of other nodes, so that the replies come back through the tunnel.
func (a Addresses) TunnelAddr() netip.Addr { return a.Range.Addr() }

// Ranges returns the node's pod ranges, IPv4 first.
func (n Node) Ranges() []netip.Prefix {
	return slices.DeleteFunc([]netip.Prefix{n.Range, n.IPv6.Range}, func(r netip.Prefix) bool { return !r.IsValid() })
}

// MAC returns the MAC address of the node's VXLAN device. It contains the node's address, so
// that other nodes can compute it.
func (n Node) MAC() endpoint.MAC {
	a := n.Addr.As4()
	return endpoint.MAC{0x02, 0x6d, a[0], a[1], a[2], a[3]}
}

// gateway returns the next hop for a pod range of the node on the VXLAN device. In IPv6 it is
// link-local, because the kernel refuses another one if a route of the host covers it.
func (n Node) gateway(to netip.Prefix) netip.Addr {
	if to.Addr().Is4() {
		return to.Addr()
	}
	a := n.Addr.As4()
	return netip.AddrFrom16([16]byte{0xfe, 0x80, 12: a[0], a[1], a[2], a[3]})
}

// Encryption is the result of WireGuard.Update. The zero value is a node without WireGuard.
type Encryption struct {
	Port        int                 // of WireGuard; not 0 while other nodes may send through it
	Required    bool                // nothing may travel in clear
	HeaderBytes int                 // that the VXLAN device leaves for WireGuard
	Obstacles   map[string]Obstacle `json:",omitempty"` // by the name of the node
	Fault       string              `json:",omitempty"` // explains NoDevice
	PublicKey   string              `json:"-"`

	hops map[netip.Addr]hop // through WireGuard, by the address of the node
}

// Obstacle is the reason why WireGuard does not carry the packets to a node.
type Obstacle string

// These values are stored.
const (
	NoDevice      Obstacle = "no-device"
	NoKey         Obstacle = "no-key"
	BadKey        Obstacle = "bad-key"
	SharedKey     Obstacle = "shared-key"
	SharedAddress Obstacle = "shared-address"
	NoHandshake   Obstacle = "no-handshake"
	Firewalled    Obstacle = "firewalled"
)
