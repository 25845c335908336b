package cluster

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"
)

const (
	// keepAlive starts the first handshake, renews the session, and keeps NATs open.
	keepAlive = 25 * time.Second
	// sessionLife is Reject-After-Time of the WireGuard paper, section 6.1.
	sessionLife = 3 * time.Minute
)

// wirePeer is a node as a peer of the WireGuard device.
type wirePeer struct {
	machine
	public   wgtypes.Key  // zero: the device needs no peer for it
	have     wgtypes.Peer // zero: the device has none
	allowed  []netip.Addr
	obstacle obstacle
}

func (p wirePeer) hasSession() bool { return time.Since(p.have.LastHandshakeTime) < sessionLife }

// lastSeen returns when the owner of the key was last at the node's address.
func (p wirePeer) lastSeen() time.Time {
	if p.have.Endpoint == nil || !p.have.Endpoint.IP.Equal(p.Addr.AsSlice()) {
		return time.Time{}
	}
	return p.have.LastHandshakeTime
}

// formerKey returns the key under which a node without a valid annotation still has a session. That
// node may go on sending through WireGuard, and cannot mend its Node while its mknetd is down.
func (p wirePeer) formerKey(have []wgtypes.Peer) (wgtypes.Key, bool) {
	if p.obstacle == noKey || p.obstacle == badKey {
		for _, p.have = range have {
			if p.allows(p.Addr) && p.allows(p.tunnelAddr()) && p.hasSession() {
				return p.have.PublicKey, true
			}
		}
	}
	return wgtypes.Key{}, false
}

// allows returns true if the device has this address for the peer.
func (p wirePeer) allows(a netip.Addr) bool {
	return slices.ContainsFunc(p.have.AllowedIPs, func(n net.IPNet) bool {
		ones, bits := n.Mask.Size()
		return ones == bits && n.IP.Equal(a.AsSlice())
	})
}

// planPeers gives each key and each address to one node. The Node of a replaced or renamed machine
// may still claim them: then the latest handshake decides, or else the newer Node wins.
func planPeers(own wgtypes.Key, have []wgtypes.Peer, others []machine) []wirePeer {
	known := map[wgtypes.Key]wgtypes.Peer{}
	for _, p := range have {
		known[p.PublicKey] = p
	}
	peers := make([]wirePeer, len(others))
	for i, m := range others {
		key, _ := wgtypes.ParseKey(m.key) // zero after an error
		peers[i] = wirePeer{machine: m, public: key, have: known[key]}
	}
	slices.SortStableFunc(peers, func(a, b wirePeer) int {
		return cmp.Or(b.lastSeen().Compare(a.lastSeen()), b.created.Compare(a.created))
	})
	keys, addresses := map[wgtypes.Key]bool{own: true}, map[netip.Addr]bool{}
	for i := range peers {
		switch p := &peers[i]; {
		case p.key == "":
			p.obstacle = noKey
		case p.public == wgtypes.Key{}:
			p.obstacle = badKey
		case keys[p.public]:
			p.obstacle, p.public = sharedKey, wgtypes.Key{}
		case addresses[p.Addr] || addresses[p.tunnelAddr()]:
			p.obstacle, keys[p.public] = sharedAddress, true // it may still win by a handshake
		default:
			keys[p.public], addresses[p.Addr], addresses[p.tunnelAddr()] = true, true, true
			if p.allowed = []netip.Addr{p.Addr, p.tunnelAddr()}; !p.hasSession() {
				p.obstacle = noHandshake
			}
		}
	}
	return peers
}

// change returns the configuration of a peer, and true if the device differs from it. Replacing
// the addresses of a right peer would lose packets.
func (p wirePeer) change(port int) (c wgtypes.PeerConfig, needed bool) {
	c = wgtypes.PeerConfig{
		PublicKey: p.public, PresharedKey: &wgtypes.Key{}, PersistentKeepaliveInterval: new(keepAlive),
		Endpoint: &net.UDPAddr{IP: p.Addr.AsSlice(), Port: port}, ReplaceAllowedIPs: len(p.have.AllowedIPs) != len(p.allowed),
	}
	for _, a := range p.allowed {
		c.AllowedIPs = append(c.AllowedIPs, *ipNet(single(a)))
		if !p.allows(a) {
			c.ReplaceAllowedIPs = true
		}
	}
	// A working peer may have another endpoint, which WireGuard has learned from behind a NAT.
	astray := !p.hasSession() && p.have.Endpoint.String() != c.Endpoint.String()
	return c, c.ReplaceAllowedIPs || astray || p.have.PersistentKeepaliveInterval != keepAlive || p.have.PresharedKey != wgtypes.Key{}
}
