package vsock

import (
	"encoding/binary"
	"os"
	"sync/atomic"
	"time"
)

var le = binary.LittleEndian

// ring is a split virtqueue (virtio 1.2, section 2.7).
type ring struct {
	size              uint16
	desc, avail, used []byte
	next, done        uint16 // chains taken from the guest, and returned to it
	kick              *os.File
	call              atomic.Pointer[os.File]
	// order keeps the processor from reordering the accesses to guest memory.
	order atomic.Uint32
	// halted is set once the guest may use the ring's memory for something else.
	halted atomic.Bool
}

// pop waits for the guest's next chain and returns its buffers. After stop it returns the
// remaining chains, and then an error. origin is the guest's address of memory[0].
func (r *ring) pop(memory []byte, origin uint64) (head uint16, buffers [][]byte, err error) {
	for le.Uint16(r.avail[2:]) == r.next {
		if _, err := r.kick.Read(make([]byte, 8)); err != nil && le.Uint16(r.avail[2:]) == r.next {
			return 0, nil, err
		}
	}
	if r.halted.Load() {
		return 0, nil, errReset
	}
	r.order.Add(1)
	head = le.Uint16(r.avail[4+2*(r.next%r.size):])
	r.next++
	for i := head; ; {
		d := r.desc[16*int(i):]
		start := le.Uint64(d) - origin
		buffers = append(buffers, memory[start:start+uint64(le.Uint32(d[8:]))])
		if le.Uint16(d[12:])&1 == 0 { // VIRTQ_DESC_F_NEXT
			return head, buffers, nil
		}
		i = le.Uint16(d[14:])
	}
}

// push returns a chain to the guest, with n bytes written into it.
func (r *ring) push(head uint16, n int) {
	entry := r.used[4+8*int(r.done%r.size):]
	le.PutUint32(entry, uint32(head))
	le.PutUint32(entry[4:], uint32(n))
	r.order.Add(1)
	r.done++
	le.PutUint16(r.used[2:], r.done)
	r.interrupt()
}

func (r *ring) interrupt() {
	if call := r.call.Load(); call != nil {
		_, _ = call.Write([]byte{1, 0, 0, 0, 0, 0, 0, 0}) // fails only if QEMU has ended
	}
}

func (r *ring) stop() {
	if r.kick != nil {
		_ = r.kick.SetReadDeadline(time.Unix(1, 0))
	}
}

// halt is like stop, but also drops the remaining chains.
func (r *ring) halt() {
	r.halted.Store(true)
	r.stop()
}
