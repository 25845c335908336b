package pump

import (
	"errors"
	"io"
	"os"
	"sync"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/rawio"
	wire "mknet/spec/pump"
)

// yields is how often the sender lets other threads run and reads an empty queue again
// before it writes a batch. This makes 64-byte UDP 19 % faster (measured).
//
// On a busy machine each yield costs a whole time slice. So only a burst of datagrams waits:
// a lone packet is urgent, and so are TCP's acknowledgements.
const yields = 2

// mostDrained ends a drain during a flood. It is four times what a queue of mknet's TUNs holds.
const mostDrained = 4096

// streamSender carries the packets of one queue to a stream, in their order. Without credit it waits, and the
// kernel drops packets when the queue is full.
type streamSender struct {
	*sender
	queue device

	mu      sync.Mutex // held from the first read of a batch until it is written
	emptied bool       // the last batch has left no packet in the queue
}

func newStreamSender(l *lane, q device) *streamSender {
	return &streamSender{sender: newSender(l.s, l, q.VnetHeader()), queue: q}
}

// send sends until the session ends.
func (b *streamSender) send() {
	raw, leave := b.lane.reader(b.queue.SyscallConn())
	defer leave()
	step := func(fd uintptr) bool {
		b.mu.Lock()
		defer b.mu.Unlock()
		return b.sendBatchLocked(fd)
	}
	for !b.s.ended() {
		if err := raw.Read(step); err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			b.s.fail(&QueueError{b.queue.Name(), err})
		}
	}
}

// drain writes the packets that are in the queue now. It returns false if the session has ended before. It may run
// beside send.
func (b *streamSender) drain() (drained bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	err := b.queue.SyscallConn().Control(func(fd uintptr) {
		for packets := 0; !drained && !b.s.ended(); {
			b.sendBatchLocked(fd)
			packets += b.packets
			drained = b.emptied || packets >= mostDrained
		}
	})
	if err != nil {
		b.s.fail(&QueueError{b.queue.Name(), err})
	}
	return drained
}

// awaitBatch returns after the current batch is written.
func (b *streamSender) awaitBatch() {
	b.mu.Lock()
	defer b.mu.Unlock()
}

// sendBatchLocked sends one batch, or waits for credit. It returns false if it must wait for a packet.
func (b *streamSender) sendBatchLocked(fd uintptr) bool {
	switch {
	case !b.fill(fd):
		return false
	case b.err != nil:
		b.s.fail(&QueueError{b.queue.Name(), b.err})
	case b.noCredit:
		b.s.cfg.Counters.creditWaits.Add(1)
		select {
		case <-b.lane.credit.arrived:
		case <-b.s.done:
		}
	default:
		b.write()
	}
	return true
}

func (b *streamSender) write() {
	if !b.s.order.beforeBatch(b) {
		return
	}
	if err := b.lane.writer.flush(b.buf[:b.end]); err != nil {
		b.lane.lost(err)
		return
	}
	b.s.order.afterBatch(b)
	b.count()
}

// fill begins a batch, and reads the queue until it is empty or the batch is full. It returns false if it must
// wait for a packet.
func (b *streamSender) fill(fd uintptr) bool {
	b.reset()
	b.emptied = false
	room, messages := b.lane.credit.reserve(wire.MaxFrameBytes)
	b.noCredit = room == 0
	if b.noCredit {
		return true
	}
	more := b.read(int(fd), room, messages)
	b.spend(room, messages)
	return more
}

func (b *streamSender) read(fd, room, messages int) bool {
	tries := 0
	for b.frames < messages {
		used := b.end - wire.HeaderBytes
		if used >= b.lane.credit.maxBatch || used+wire.MaxFrameBytes > room {
			break
		}
		at := b.end + wire.HeaderBytes
		n, err := rawio.Read(fd, b.buf[at:b.end+wire.MaxFrameBytes])
		switch {
		case err == nil && n > b.header:
			b.s.order.note(b, b.buf[at+b.header:at+n])
			b.add(at, n)
		case err == nil: // a TUN never does that; do not loop forever
			b.err = io.ErrUnexpectedEOF
			return true
		case errors.Is(err, unix.EAGAIN):
			if tries == yields || !b.inBurst() {
				b.emptied = true
				return b.frames > 0
			}
			tries++
			// A raw call, because only this thread shall yield, not the goroutine.
			_, _, _ = unix.RawSyscall(unix.SYS_SCHED_YIELD, 0, 0, 0)
		case errors.Is(err, unix.EINTR):
		default:
			b.err = err
			return true
		}
	}
	return true
}

// inBurst reports whether the batch has several single datagrams, and more could join the last one.
func (b *streamSender) inBurst() bool {
	if b.packets < 2 || b.ipBytes > b.packets*b.s.cfg.MTUBytes || b.offloads&wire.OffloadUSO4 == 0 {
		return false
	}
	last, ok := parseSegments(b.buf[b.lastAt:b.end])
	return ok && last.protocol == unix.IPPROTO_UDP
}
