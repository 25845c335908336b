package pump

import (
	"context"
	"net"
	"time"

	"mknet/shim/tun"
	"mknet/spec/endpoint"
	wire "mknet/spec/pump"
)

// Snapshot has the counters at one moment.
//
// Deprecated: [Counters.Snapshot] returns api.Counters.
type Snapshot struct {
	RxPackets uint64 `json:"rxPackets"`
	RxBytes   uint64 `json:"rxBytes"`
	TxPackets uint64 `json:"txPackets"`
	TxBytes   uint64 `json:"txBytes"`

	Drops map[string]uint64 `json:"drops,omitempty"`

	Sessions         uint64 `json:"sessions"`
	Reconnects       uint64 `json:"reconnects"`
	Batches          uint64 `json:"batches"`
	CreditWaits      uint64 `json:"creditWaits"`
	TransportRetries uint64 `json:"transportRetries"`

	RTT time.Duration `json:"rttNanoseconds"`
}

// Drops returns how many packets were dropped for one reason.
//
// Deprecated: Use [Counters.Snapshot].
func (c *Counters) Drops(d wire.Drop) uint64 { return c.Snapshot().Dropped(d.String()) }

// RunNaive carries packets on one lane, without offloads. The peer must call it too.
//
// Deprecated: Use [Run].
func RunNaive(ctx context.Context, c *Counters, q *tun.Queue, conn net.Conn) error {
	credit := []wire.Window{wire.BulkWindow}
	cfg := Config{MTUBytes: endpoint.MaxMTU, Grant: credit, Granted: credit, DeadAfter: DefaultDeadAfter, Counters: c}
	return Run(ctx, cfg, []*tun.Queue{q}, []Lane{{Conn: conn}})
}
