package pump

import (
	"slices"
	"sync"

	"mknet/shim/internal/steering"
	wire "mknet/spec/pump"
)

// mostUnreported limits the receipts that wait for a report, whatever window the peer grants. A flow without its
// receipt only stays in the bulk queue for another packet.
const mostUnreported = 16384

// order keeps the packets of a flow in order while the kernel moves it between the queues (package steering).
//
//   - A flow leaves the bulk queue only after the peer has reported its last packet there.
//   - After a flow has entered the bulk queue, that queue waits for one round trip of the latency lane.
//
// Neither needs anything new from the peer. The methods of a nil order do nothing.
type order struct {
	flows         *steering.Table
	bulk, latency *streamSender

	// Only the bulk sender uses these.
	moves      uint32 // at the last fence
	sentFrames uint64

	mu         sync.Mutex
	unreported []sentPacket // of the bulk lane, oldest first
}

type sentPacket struct {
	receipt steering.Receipt
	frames  uint64 // a report of so many frames includes the packet
}

// newOrder returns nil if the session has no steered queues on a stream.
func newOrder(s *session) *order {
	var senders []*streamSender
	for _, l := range s.lanes {
		senders = append(senders, l.senders...)
	}
	if len(senders) < 2 {
		return nil
	}
	flows := steering.TableOf(senders[0].queue.SyscallConn())
	// On a shared lane, a batch that waits for the fence could hold all of a smaller window.
	enoughCredit := len(s.lanes) > 1 || s.cfg.Granted[0] == wire.BulkWindow
	if flows == nil || !enoughCredit {
		return nil
	}
	return &order{flows: flows, bulk: senders[0], latency: senders[1]}
}

// note takes note of an IP packet that a sender has read, before it joins the batch.
func (o *order) note(b *streamSender, ip []byte) {
	if o == nil {
		return
	}
	receipt, ok := steering.ReceiptOf(ip)
	switch {
	case !ok:
	case b == o.bulk:
		o.awaitReport(sentPacket{receipt, o.sentFrames + uint64(b.frames) + 1})
	case !o.latencyLaneLags():
		// The fence keeps these packets in order. The receipt only says that the flow does not fill the lane.
		o.flows.Arrived(receipt)
	}
}

// latencyLaneLags reports whether packets wait in the latency lane. A peer that keeps up reports after a quarter
// of the window.
func (o *order) latencyLaneLags() bool {
	l := o.latency.lane
	return l != o.bulk.lane && l.credit.unreported() > l.credit.windowBytes/3
}

func (o *order) awaitReport(p sentPacket) {
	o.mu.Lock()
	defer o.mu.Unlock()
	n := len(o.unreported)
	switch {
	case n > 0 && o.unreported[n-1].receipt.SameFlow(p.receipt):
		o.unreported[n-1] = p
	case n < mostUnreported:
		o.unreported = append(o.unreported, p)
	}
}

// reported tells the kernel which packets of the bulk lane have arrived.
func (o *order) reported(c wire.Credit) {
	if o == nil || c.Lane != wire.LaneBulk {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	n := 0
	for n < len(o.unreported) && o.unreported[n].frames <= c.Frames {
		o.flows.Arrived(o.unreported[n].receipt)
		n++
	}
	o.unreported = slices.Delete(o.unreported, 0, n)
}

// beforeBatch returns when a sender may write its batch, or the session has ended.
func (o *order) beforeBatch(b *streamSender) {
	if o == nil || b != o.bulk {
		return
	}
	o.sentFrames += uint64(b.frames)
	moves := o.flows.Moves()
	if moves == o.moves {
		return
	}
	o.moves = moves
	o.latency.drain()
	if o.latency.lane == b.lane {
		return
	}
	select {
	case <-o.latency.lane.fence():
	case <-b.s.done:
	}
}
