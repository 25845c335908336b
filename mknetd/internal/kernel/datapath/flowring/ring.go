package flowring

import (
	"fmt"
	"os"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/uptime"
)

// The reader of cilium/ebpf frees each record when it returns it, so a killed mknetd would
// lose a batch without a count. This one frees records after they are stored. The layout is
// in the kernel's Documentation/bpf/ringbuf.rst.

func (m *Maps) mapRing() (err error) {
	page := os.Getpagesize()
	if m.consumer, err = unix.Mmap(m.ring.FD(), 0, page, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED); err == nil {
		// The kernel maps the data twice, so that no record wraps around.
		m.producer, err = unix.Mmap(m.ring.FD(), int64(page), page+2*int(m.ring.MaxEntries()), unix.PROT_READ, unix.MAP_SHARED)
	}
	if err != nil {
		return fmt.Errorf("map the ring of flow records: %w", err)
	}
	return nil
}

func position(page []byte) *atomic.Uint64 { return (*atomic.Uint64)(unsafe.Pointer(&page[0])) }

// Peek calls f with each record that is not freed yet, and returns the position after the
// last one. f must not keep the record.
func (m *Maps) Peek(f func(*Record)) uint64 {
	at, end := position(m.consumer).Load(), position(m.producer).Load()
	if at == end {
		return at
	}
	boot := time.Now().Add(-uptime.SinceBoot())
	data := m.producer[os.Getpagesize():]
	var r Record
	for at < end {
		b := data[at%uint64(m.ring.MaxEntries()):]
		header := (*atomic.Uint32)(unsafe.Pointer(&b[0])).Load()
		if header&unix.BPF_RINGBUF_BUSY_BIT != 0 {
			break
		}
		size := header &^ unix.BPF_RINGBUF_DISCARD_BIT
		if size == header && size >= recordBytes {
			r.decode(b[unix.BPF_RINGBUF_HDR_SZ:][:size], boot)
			f(&r)
		}
		at += uint64(unix.BPF_RINGBUF_HDR_SZ+size+7) &^ 7
	}
	return at
}

// Free gives the room before a position from Peek back to the programs.
func (m *Maps) Free(end uint64) {
	if position(m.consumer).Load() < end && end <= position(m.producer).Load() {
		position(m.consumer).Store(end)
	}
}
