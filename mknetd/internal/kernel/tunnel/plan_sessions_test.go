package tunnel

import (
	"net"
	"testing"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"mknet/tests/lab/suite"
)

// Each case plays ten idle minutes with a peer that sends only in reply to a probe.
func TestIdleSessions(t *testing.T) {
	suite.Quick(t)
	right := samplePeer(2, sampleTime).Endpoint
	otherPort := &net.UDPAddr{IP: right.IP, Port: 21771}
	for _, c := range []struct {
		name           string
		learned, works *net.UDPAddr
		resets         int
		maxProbes      int
	}{
		{"right endpoint", right, right, 0, 5},
		{"wrong port", otherPort, right, 1, 10},
		{"wrong address", &net.UDPAddr{IP: net.IPv4(192, 0, 2, 99), Port: 9109}, right, 1, 10},
		{"behind a NAT", otherPort, otherPort, 0, 120},
	} {
		t.Run(c.name, func(t *testing.T) {
			stale := sampleNode(3)
			stale.Range = sampleNode(2).Range
			topology := Topology{Others: []Node{sampleNode(2), stale}, Encryption: Encryption{Port: 9109}}
			d := &wgtypes.Device{ListenPort: 9109, Peers: []wgtypes.Peer{samplePeer(2, sampleTime)}}
			p := &d.Peers[0]
			p.Endpoint = c.learned
			var s sessions
			var resets, probes int
			for passed := monitorEvery; passed <= 10*time.Minute; passed += monitorEvery {
				now := sampleTime.Add(passed)
				plan := s.plan(d, topology, now)
				for _, reset := range plan.resets {
					p.Endpoint = reset.Endpoint
					resets++
				}
				probes += len(plan.probes)
				works := p.Endpoint.String() == c.works.String()
				if !hasSession(*p, now) || (!works && passed >= 20*time.Second) {
					t.Fatalf("after %s: endpoint %s, handshake %s ago", passed, p.Endpoint, now.Sub(p.LastHandshakeTime))
				}
				if works && len(plan.probes) > 0 {
					p.ReceiveBytes += 128
					if now.Sub(p.LastHandshakeTime) > 2*time.Minute {
						p.LastHandshakeTime = now
					}
				}
			}
			if resets != c.resets || probes > c.maxProbes {
				t.Errorf("%d resets and %d probes, want %d and at most %d", resets, probes, c.resets, c.maxProbes)
			}
		})
	}
}
