package pump

import (
	"math"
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
	window := s.cfg.Granted[0]
	largeWindow := window.Bytes >= wire.BulkWindow.Bytes && window.Messages >= wire.BulkWindow.Messages
	if flows == nil || len(s.lanes) == 1 && !largeWindow {
		return nil
	}
	return &order{flows: flows, bulk: senders[0], latency: senders[1]}
}

// begin lets the kernel move flows in both directions. Call the result after the session's goroutines have ended.
func (o *order) begin() (end func()) {
	if o == nil {
		return func() {}
	}
	endWatch := o.flows.Watch()
	return func() {
		o.arrived(math.MaxUint64) // or lost
		endWatch()
	}
}

// sharesLane reports whether both queues leave through one lane, so that the order of the writes counts.
func (o *order) sharesLane() bool { return o.latency.lane == o.bulk.lane }

// note records an IP packet that a sender has read. Call it before the packet joins the batch.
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
		o.flows.Arrived(receipt) // early, because the fence keeps these packets in order
	}
}

// latencyLaneLags reports whether packets wait in the latency lane. Its flows then get no receipts, so the larger
// ones move. A peer that keeps up reports after a quarter of the window.
func (o *order) latencyLaneLags() bool {
	l := o.latency.lane
	return !o.sharesLane() && l.credit.unreported() > l.credit.windowBytes/3
}

func (o *order) awaitReport(p sentPacket) {
	o.mu.Lock()
	defer o.mu.Unlock()
	n := len(o.unreported)
	switch {
	case n > 0 && o.unreported[n-1].receipt.SameSlot(p.receipt):
		o.unreported[n-1] = p
	case n < mostUnreported:
		o.unreported = append(o.unreported, p)
	}
}

// reported applies a report of the peer.
func (o *order) reported(c wire.Credit) {
	if o != nil && c.Lane == wire.LaneBulk && !o.sharesLane() {
		o.arrived(c.Frames)
	}
}

// arrived gives the kernel the receipts of the bulk sender's first frames.
func (o *order) arrived(frames uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	n := 0
	for n < len(o.unreported) && o.unreported[n].frames <= frames {
		o.flows.Arrived(o.unreported[n].receipt)
		n++
	}
	o.unreported = slices.Delete(o.unreported, 0, n)
}

// beforeBatch returns when a sender may write its batch. It returns false if the session has ended while earlier
// packets were still in the latency queue.
func (o *order) beforeBatch(b *streamSender) bool {
	if o == nil || b != o.bulk {
		return true
	}
	moves := o.flows.Moves()
	if moves == o.moves {
		return true
	}
	o.moves = moves
	drained := o.latency.drain()
	if drained && !o.sharesLane() {
		select {
		case <-o.latency.lane.fence():
		case <-b.s.done:
		}
	}
	return drained
}

// afterBatch counts a batch that a sender has written.
func (o *order) afterBatch(b *streamSender) {
	if o == nil || b != o.bulk {
		return
	}
	o.sentFrames += uint64(b.frames)
	if o.sharesLane() {
		o.arrived(math.MaxUint64)
	}
}
