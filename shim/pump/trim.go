package pump

import (
	"os"
	"sync"
	"unsafe"

	"golang.org/x/sys/unix"

	wire "mknet/spec/pump"
)

// quietBytes is the traffic between two looks below which a session needs only a few pages of its buffers.
const quietBytes = wire.MaxFrameBytes

// trimmer gives the buffers' pages back to the kernel when a session becomes quiet. They can exceed
// a MiB, and most children of a host are idle.
type trimmer struct {
	// Only keepalive uses these. They are the session's bytes at the last look, and at the last trim.
	looked, trimmed uint64

	mu      sync.Mutex
	senders []*sender // of streams; the batches of a message transport are small
}

func (t *trimmer) add(b *sender) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.senders = append(t.senders, b)
}

// trimIfQuiet never waits for a buffer, because keepalive calls it.
func (s *session) trimIfQuiet() {
	t := &s.trimmer
	bytes := s.cfg.Counters.rxBytes.Load() + s.cfg.Counters.txBytes.Load()
	quiet := bytes-t.looked < quietBytes
	t.looked = bytes
	if !quiet || bytes-t.trimmed < quietBytes {
		return
	}
	for _, l := range s.lanes {
		l.trimDue.Store(true) // the next pong wakes the receiver
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, b := range t.senders {
		if !b.inUse.TryLock() {
			return // the next look tries again
		}
		dropPages(b.buf)
		b.inUse.Unlock()
	}
	t.trimmed = bytes
}

// dropPages frees the whole pages inside b. They read as zeros afterwards.
func dropPages(b []byte) {
	_ = unix.Madvise(wholePages(b), unix.MADV_DONTNEED) // locked memory stays
}

// wholePages needs at least one page of bytes.
func wholePages(b []byte) []byte {
	page := os.Getpagesize()
	toBoundary := -uintptr(unsafe.Pointer(unsafe.SliceData(b))) % uintptr(page)
	b = b[toBoundary:]
	return b[:len(b)-len(b)%page]
}
