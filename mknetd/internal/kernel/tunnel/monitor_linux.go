package tunnel

import (
	"cmp"
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"golang.zx2c4.com/wireguard/wgctrl/wgtypes"

	"mknet/internal/wakeup"
)

const (
	monitorEvery = 5 * time.Second
	// The wait for a reply doubles from minReplyWait to maxReplyWait.
	minReplyWait = 250 * time.Millisecond
	maxReplyWait = 2 * time.Second
	// connectedFor is how long a reply counts if later probes get none.
	connectedFor = 20 * time.Second
)

// Monitor sends probes through WireGuard, because a handshake may be minutes old, and an idle peer
// may send nothing for as long. It repairs the peers' endpoints, and finds out if any peer replies.
type Monitor struct {
	topology  atomic.Pointer[Topology]
	connected atomic.Bool
	wake      wakeup.Signal

	// Only Run uses these.
	sessions  sessions
	witness   []Node // the node that replied to the last probe, if any
	lastReply time.Time
	backoff   time.Duration
}

// NewMonitor returns a monitor that does nothing until Follow.
func NewMonitor() *Monitor { return &Monitor{wake: wakeup.NewSignal(), backoff: minReplyWait} }

// Follow tells the monitor the topology that the kernel has now. The caller must not change its nodes afterwards.
func (m *Monitor) Follow(t Topology) {
	m.topology.Store(&t)
	if !m.Connected() {
		m.wake.Send()
	}
}

// Connected returns true if encryption is required, and a peer has lately replied through the whole
// tunnel. It is false until the first reply.
func (m *Monitor) Connected() bool { return m.connected.Load() }

// Run works until ctx ends. It calls changed if Connected has changed, or if the device needs an Update.
func (m *Monitor) Run(ctx context.Context, log *slog.Logger, changed func()) {
	for ctx.Err() == nil {
		pause := monitorEvery
		if t := m.topology.Load(); t != nil {
			peers, err := m.repairSessions(ctx, *t, log, changed)
			if err != nil { // Update reports a faulty device
				log.Debug("check WireGuard's sessions", "err", err)
			}
			if t.Encryption.Required {
				pause = m.probe(ctx, *t, peers, log)
				m.updateConnected(changed)
			}
		}
		select {
		case <-m.wake:
		case <-time.After(pause):
		case <-ctx.Done():
		}
	}
}

// repairSessions returns the nodes for which the device has a peer.
func (m *Monitor) repairSessions(ctx context.Context, t Topology, log *slog.Logger, changed func()) ([]Node, error) {
	d, err := readWireGuard()
	if err != nil {
		return nil, err
	}
	if d.ListenPort != t.Encryption.Port && d.ListenPort != m.sessions.listenPort { // once: the port may be taken
		changed()
	}
	plan := m.sessions.plan(d, t, time.Now())
	for _, reset := range plan.resets {
		log.Info("a WireGuard peer is silent: going back to its Node's address", "address", reset.Endpoint.String())
		if err := configureWireGuard(wgtypes.Config{Peers: []wgtypes.PeerConfig{reset}}); err != nil {
			return plan.peers, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, maxReplyWait)
	defer cancel()
	source := cmp.Or(planVXLAN(t).source, t.Self.TunnelAddr())
	_, err = trial(ctx, t, source, plan.probes, 0) // the device counts the replies
	return plan.peers, err
}

// probe asks the witness, or else all peers. So a healthy node sends one packet, in a cluster of any
// size. It returns the time until the next probe.
func (m *Monitor) probe(ctx context.Context, t Topology, peers []Node, log *slog.Logger) time.Duration {
	wait := min(m.backoff, maxReplyWait)
	if len(m.witness) > 0 {
		peers = m.witness
		wait = maxReplyWait
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	replied, err := trial(ctx, t, t.Self.TunnelAddr(), peers, 1)
	if err != nil {
		log.Warn("send a probe through WireGuard", "err", err)
	}
	m.witness = replied
	if len(replied) > 0 {
		m.lastReply = time.Now()
	}
	if len(replied) > 0 || len(peers) == 0 {
		m.backoff = minReplyWait
		return monitorEvery
	}
	pause := m.backoff
	m.backoff = min(2*m.backoff, monitorEvery)
	return pause
}

func (m *Monitor) updateConnected(changed func()) {
	connected := time.Since(m.lastReply) < connectedFor
	was := m.connected.Swap(connected)
	if was != connected {
		changed()
	}
}
