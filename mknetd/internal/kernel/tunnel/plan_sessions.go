package tunnel

import (
	"net"
	"net/netip"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"mknet/internal/linux/ipnet"
)

const (
	// silenceLimit exceeds WireGuard's Keepalive-Timeout of 10 s, after which a peer acknowledges a
	// probe even if its firewall drops the content.
	silenceLimit = 12 * time.Second
	// renewAfter exceeds Rekey-After-Time. Only the initiator renews a session in time, and only if it
	// sends. If the responder sends all keepalives, an idle session would lapse for some seconds.
	renewAfter = 2*time.Minute + 10*time.Second
)

// sessions remembers the device between two readings.
type sessions struct {
	listenPort int
	roamed     map[wgtypes.Key]reception // peers that are not at their node's address and port
}

// reception is a peer's count of received bytes, and when the count was first read.
type reception struct {
	bytes int64
	since time.Time
}

type sessionPlan struct {
	peers  []Node // all nodes for which the device has a peer
	resets []wgtypes.PeerConfig
	probes []Node
}

// plan decides which peers get a probe, and which get their configured endpoint back. Another
// endpoint is right behind a NAT, so it stays as long as packets come.
func (s *sessions) plan(d *wgtypes.Device, t Topology, now time.Time) (plan sessionPlan) {
	byAddress := make(map[netip.Addr]*wgtypes.Peer, 2*len(d.Peers))
	for i, p := range d.Peers {
		for _, allowed := range p.AllowedIPs {
			byAddress[ipnet.Prefix(&allowed).Addr()] = &d.Peers[i]
		}
	}
	newPort := d.ListenPort != s.listenPort // peers learn it from our next packet
	roamed := map[wgtypes.Key]reception{}
	for _, n := range t.Others {
		p := byAddress[n.TunnelAddr()]
		if p == nil || p != byAddress[n.Addr] {
			continue
		}
		plan.peers = append(plan.peers, n)
		want := &net.UDPAddr{IP: n.Addr.AsSlice(), Port: t.Encryption.Port}
		hasRoamed := p.Endpoint == nil || p.Endpoint.Port != want.Port || !p.Endpoint.IP.Equal(want.IP)
		expiresSoon := hasSession(*p, now) && now.Sub(p.LastHandshakeTime) >= renewAfter
		if newPort || hasRoamed || expiresSoon {
			plan.probes = append(plan.probes, n)
		}
		if !hasRoamed {
			continue
		}
		last, known := s.roamed[p.PublicKey]
		switch {
		case !known || last.bytes != p.ReceiveBytes:
			roamed[p.PublicKey] = reception{p.ReceiveBytes, now}
		case now.Sub(last.since) < silenceLimit:
			roamed[p.PublicKey] = last
		default:
			reset := wgtypes.PeerConfig{PublicKey: p.PublicKey, UpdateOnly: true, Endpoint: want}
			plan.resets = append(plan.resets, reset)
		}
	}
	s.listenPort = d.ListenPort
	s.roamed = roamed
	return plan
}
