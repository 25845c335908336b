package tunnel

import (
	"cmp"
	"net"
	"net/netip"
	"slices"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"mknet/internal/linux/ipnet"
	"mknet/mknetd/internal/kernel/links"
)

const (
	// keepAlive starts the first handshake, renews the session, and keeps NATs open.
	keepAlive = 25 * time.Second
	// sessionLife is Reject-After-Time of the WireGuard paper, section 6.1.
	sessionLife = 3 * time.Minute
	// drainTime is how long an unused peer stays, for the packets that are on their way.
	drainTime = 3 * time.Second
)

// peer is a node as a peer of the WireGuard device.
type peer struct {
	Node
	public   wgtypes.Key  // zero: the device needs no peer for it
	have     wgtypes.Peer // zero: the device has none
	allowed  []netip.Addr
	obstacle Obstacle
}

// planPeers gives each key and each address to one node. The Node of a replaced or renamed machine
// may still claim them: then the latest handshake decides, or else the newer Node wins.
func planPeers(d *wgtypes.Device, others []Node, now time.Time) []peer {
	known := map[wgtypes.Key]wgtypes.Peer{}
	for _, p := range d.Peers {
		known[p.PublicKey] = p
	}
	peers := make([]peer, len(others))
	for i, n := range others {
		key, _ := wgtypes.ParseKey(n.Key) // zero after an error
		peers[i] = peer{Node: n, public: key, have: known[key]}
	}
	slices.SortStableFunc(peers, func(a, b peer) int {
		return cmp.Or(b.lastSeen().Compare(a.lastSeen()), b.Created.Compare(a.Created))
	})
	usedKeys := map[wgtypes.Key]bool{d.PublicKey: true}
	usedAddresses := map[netip.Addr]bool{}
	for i := range peers {
		p := &peers[i]
		switch {
		case p.Key == "":
			p.obstacle = NoKey
		case !p.hasKey():
			p.obstacle = BadKey
		case usedKeys[p.public]:
			p.obstacle = SharedKey
			p.public = wgtypes.Key{}
		case usedAddresses[p.Addr] || usedAddresses[p.TunnelAddr()]:
			p.obstacle = SharedAddress
			usedKeys[p.public] = true // it may still win by a handshake
		default:
			usedKeys[p.public] = true
			usedAddresses[p.Addr] = true
			usedAddresses[p.TunnelAddr()] = true
			p.allowed = []netip.Addr{p.Addr, p.TunnelAddr()}
			if !hasSession(p.have, now) {
				p.obstacle = NoHandshake
			}
		}
	}
	return peers
}

// planPeerChanges adds and repairs these peers, and removes the others after drainTime. It takes
// and returns the times since which those are unused.
func planPeerChanges(
	d *wgtypes.Device, peers []peer, wasUnused map[wgtypes.Key]time.Time, now time.Time,
) (changes []wgtypes.PeerConfig, unused map[wgtypes.Key]time.Time) {
	unused = map[wgtypes.Key]time.Time{}
	for _, p := range d.Peers {
		unused[p.PublicKey] = cmp.Or(wasUnused[p.PublicKey], now)
	}
	for _, p := range peers {
		delete(unused, p.public)
		if key, alive := p.formerKey(d.Peers, now); alive {
			delete(unused, key)
		}
		if c, differs := p.config(d.ListenPort, now); differs && p.hasKey() {
			changes = append(changes, c)
		}
	}
	for key, since := range unused {
		if now.Sub(since) >= drainTime {
			changes = append(changes, wgtypes.PeerConfig{PublicKey: key, Remove: true})
		}
	}
	return changes, unused
}

// chooseHops notes the peers' obstacles, and sends the others through the link wireGuardIndex.
func (e *Encryption) chooseHops(peers []peer, wireGuardIndex int) {
	e.hops = map[netip.Addr]hop{}
	for _, p := range peers {
		if p.obstacle != "" {
			e.Obstacles[p.Name] = p.obstacle
		}
		// Under "require" WireGuard gets all packets. It queues them until a handshake, and the former
		// peer bridges the time in which a Node lacks its key.
		_, taken := e.hops[p.Addr]
		ownsAddress := !taken || p.obstacle == NoHandshake
		if p.obstacle == "" || (e.Required && ownsAddress) {
			e.hops[p.Addr] = hop{p.TunnelAddr(), wireGuardIndex}
		}
	}
}

func (p peer) hasKey() bool { return p.public != wgtypes.Key{} }

// lastSeen returns when the owner of the key was last at the node's address.
func (p peer) lastSeen() time.Time {
	if p.have.Endpoint == nil || !p.have.Endpoint.IP.Equal(p.Addr.AsSlice()) {
		return time.Time{}
	}
	return p.have.LastHandshakeTime
}

// formerKey returns the key under which a node without a valid annotation still has a session. That
// node may go on sending through WireGuard, and cannot mend its Node while its mknetd is down.
func (p peer) formerKey(all []wgtypes.Peer, now time.Time) (wgtypes.Key, bool) {
	if p.obstacle == NoKey || p.obstacle == BadKey {
		for _, have := range all {
			if allows(have, p.Addr) && allows(have, p.TunnelAddr()) && hasSession(have, now) {
				return have.PublicKey, true
			}
		}
	}
	return wgtypes.Key{}, false
}

// config returns the configuration of a peer, and true if the device differs from it. Replacing
// the addresses of a right peer would lose packets.
func (p peer) config(port int, now time.Time) (c wgtypes.PeerConfig, differs bool) {
	c = wgtypes.PeerConfig{
		PublicKey:                   p.public,
		PresharedKey:                &wgtypes.Key{},
		PersistentKeepaliveInterval: new(keepAlive),
		Endpoint:                    &net.UDPAddr{IP: p.Addr.AsSlice(), Port: port},
		ReplaceAllowedIPs:           len(p.have.AllowedIPs) != len(p.allowed),
	}
	for _, a := range p.allowed {
		c.AllowedIPs = append(c.AllowedIPs, *ipnet.From(links.Single(a)))
		if !allows(p.have, a) {
			c.ReplaceAllowedIPs = true
		}
	}
	// A working peer may have another endpoint, which WireGuard has learned from behind a NAT.
	wrongEndpoint := !hasSession(p.have, now) && p.have.Endpoint.String() != c.Endpoint.String()
	wrongOptions := p.have.PersistentKeepaliveInterval != keepAlive || p.have.PresharedKey != wgtypes.Key{}
	return c, c.ReplaceAllowedIPs || wrongEndpoint || wrongOptions
}

func hasSession(p wgtypes.Peer, now time.Time) bool {
	return now.Sub(p.LastHandshakeTime) < sessionLife
}

func allows(p wgtypes.Peer, a netip.Addr) bool {
	return slices.ContainsFunc(p.AllowedIPs, func(n net.IPNet) bool { return ipnet.Prefix(&n) == links.Single(a) })
}
