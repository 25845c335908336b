package pump

import (
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"

	"mknet/internal/rawio"
	wire "mknet/spec/pump"
)

// yields is how often the sender lets other threads run and reads an empty queue again
// before it writes a batch. This makes 64-byte UDP 19 % faster (measured).
//
// On a busy machine each yield costs a whole time slice. So only a burst of datagrams waits:
// a lone packet is urgent, and TCP comes in large packets already.
const yields = 2

// sender carries packets from a queue to a lane. It collects them as frames in one buffer.
type sender struct {
	s      *session
	lane   *lane
	buf    []byte // room for the header of a sealed frame, then frames
	packet wire.Type
	header int // bytes of the virtio-net header
	// offloads are those of both ends. They decide which packets may be joined.
	offloads wire.Offloads

	// The batch that is being collected.
	end      int // end of the frames in buf
	lastAt   int // offset of the last frame's packet
	frames   int
	ipBytes  int
	packets  int // packets read from the queue; a frame may hold several datagrams
	noCredit bool
	err      error
}

func newSender(s *session, l *lane, vnet bool) *sender {
	b := &sender{s: s, lane: l, buf: make([]byte, wire.HeaderBytes+wire.MaxBatchBytes+wire.SealOverheadBytes), packet: wire.Data}
	if vnet {
		b.packet, b.header = wire.DataVnet, wire.VnetHeaderBytes
		b.offloads = s.cfg.LocalOffloads.And(s.cfg.PeerOffloads)
	}
	b.reset()
	return b
}

func (b *sender) reset() {
	b.end = wire.HeaderBytes
	b.frames = 0
	b.ipBytes = 0
	b.packets = 0
}

// send carries packets from a queue to a lane until the session ends. Without credit it
// waits, and the kernel drops packets when the queue is full.
func (s *session) send(q device, l *lane) {
	if l.fair != nil {
		l.fair.watch(q)
		return
	}
	b := newSender(s, l, q.VnetHeader())
	raw, leave := l.reader(q.SyscallConn())
	defer leave()
	fill := b.fill
	for {
		b.reset()
		err := raw.Read(fill)
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded):
			return // the session ends
		case err != nil:
			s.fail(&QueueError{q.Name(), err})
			return
		case b.err != nil:
			s.fail(&QueueError{q.Name(), b.err})
			return
		case b.noCredit:
			s.cfg.Counters.creditWaits.Add(1)
			select {
			case <-l.credit.arrived:
				continue
			case <-s.done:
				return
			}
		}
		if err := l.writer.flush(b.buf[:b.end]); err != nil {
			l.lost(err)
			return
		}
		b.count()
	}
}

// count adds the batch to the session's counters.
func (b *sender) count() {
	c := b.s.cfg.Counters
	c.batches.Add(1)
	c.txPackets.Add(uint64(b.frames))
	c.txBytes.Add(uint64(b.ipBytes))
	b.s.idle.Report.Send()
}

// fill reads the queue until it is empty or the batch is full. It returns false if it must
// wait for a packet.
func (b *sender) fill(fd uintptr) bool {
	room, messages := b.lane.credit.reserve(wire.MaxFrameBytes)
	if b.noCredit = room == 0; b.noCredit {
		return true
	}
	more := b.read(int(fd), room, messages)
	b.spend(room, messages)
	return more
}

// spend pays for the batch, and gives the rest of a reservation back.
func (b *sender) spend(room, messages int) {
	credit := &b.lane.credit
	credit.spend(room, messages, b.end-wire.HeaderBytes, b.frames)
	if len(b.s.queues) > len(b.s.lanes) { // another queue may have waited for the credit reserved here
		credit.arrived.Send()
	}
}

func (b *sender) read(fd, room, messages int) bool {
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
			b.add(at, n)
		case err == nil: // a TUN never does that; do not loop forever
			b.err = io.ErrUnexpectedEOF
			return true
		case errors.Is(err, unix.EAGAIN):
			burst := b.packets > 1 && b.endsWithDatagram()
			if !burst || tries == yields {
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

// endsWithDatagram reports whether more datagrams could join the last frame.
func (b *sender) endsWithDatagram() bool {
	last, ok := parseSegments(b.buf[b.lastAt:b.end])
	return ok && last.protocol == unix.IPPROTO_UDP && b.offloads&wire.OffloadUSO4 != 0
}

// add adds the n bytes at buf[at] to the batch. There is room for a header before them.
func (b *sender) add(at, n int) {
	b.packets++
	added := 0
	if b.frames > 0 {
		added = join(b.buf[b.lastAt:b.end], b.buf[at:at+n], b.offloads)
	}
	if added > 0 {
		b.end += added
		b.ipBytes += added
	} else {
		b.lastAt = at
		b.end = at + n
		b.frames++
		b.ipBytes += n - b.header
	}
	wire.PutHeader(b.buf[b.lastAt-wire.HeaderBytes:], b.packet, b.end-b.lastAt)
}
