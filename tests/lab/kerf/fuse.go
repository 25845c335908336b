package kerf

import (
	"encoding/binary"
	"fmt"
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// From linux/fuse.h.
const (
	fuseGetattr   = 3
	fuseOpen      = 14
	fuseRead      = 15
	fuseWrite     = 16
	fuseRelease   = 18
	fuseInit      = 26
	fuseInterrupt = 36
	fusePoll      = 40

	fuseNotifyPoll = 1
	fuseDirectIO   = 1 << 0
	fuseStream     = 1 << 4
)

// fuseRequest is fuse_in_header with fuse_read_in. The other requests have their few fields at the same offsets.
type fuseRequest struct {
	_, Opcode    uint32
	Unique       uint64
	_            [24]byte
	Handle       uint64 // of an interrupt: Unique of its target
	Poller       uint64
	Size         uint32
	_            [12]byte
	FileFlags, _ uint32
}

// fuseDevice is an open /dev/fuse.
type fuseDevice struct{ *os.File }

// mountMktty serves /dev/mktty as a FUSE file system of one file, because a pty cannot tell its readers apart.
// Open it only in other processes: Go's poller would wait for its own answer.
func mountMktty(t *testing.T, exists func(id int) bool) *mktty {
	fd, err := unix.Open("/dev/fuse", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	if err != nil {
		suite.Missing(t, fmt.Errorf("open /dev/fuse: %w", err), "modprobe fuse")
	}
	options := fmt.Sprintf("fd=%d,rootmode=%o,user_id=0,group_id=0", fd, unix.S_IFREG)
	netlab.Must(t, unix.Mount("mktty", mkttyPath, "fuse", 0, options))
	m := &mktty{fuse: fuseDevice{os.NewFile(uintptr(fd), "/dev/fuse")}, exists: exists}
	var serving sync.WaitGroup
	serving.Go(m.serve)
	t.Cleanup(func() {
		m.fuse.Close()
		serving.Wait()
	})
	return m
}

func (m *mktty) serve() {
	buf := make([]byte, 16<<10)
	for {
		n, err := m.fuse.Read(buf)
		if err != nil {
			return
		}
		var r fuseRequest
		dataAt, _ := binary.Decode(buf, binary.NativeEndian, &r) // buf is long enough
		if r.Opcode == fuseWrite {
			m.write(r, string(buf[dataAt:n]))
		} else {
			m.answer(r)
		}
	}
}

func (m *mktty) answer(r fuseRequest) {
	m.mu.Lock()
	defer m.mu.Unlock()
	switch r.Opcode {
	case fuseInit:
		const major, minor = 7, 31
		m.fuse.reply(r, [16]uint32{major, minor})
	case fuseGetattr:
		const mode, links = 19, 20 // words of fuse_attr_out
		m.fuse.reply(r, [26]uint32{mode: unix.S_IFREG | 0o600, links: 1})
	case fuseOpen:
		m.fuse.reply(r, [2]uint64{uint64(len(m.files)), fuseDirectIO | fuseStream})
		m.files = append(m.files, &ttyFile{})
	case fuseRead:
		m.readLocked(m.files[r.Handle], r)
	case fusePoll:
		m.fuse.reply(r, [2]uint32{m.files[r.Handle].poll(r.Poller)})
	case fuseRelease:
		m.files[r.Handle] = &ttyFile{}
		m.fuse.reply(r, []byte{})
	case fuseInterrupt:
		for _, f := range m.files {
			if f.blocked != nil && f.blocked.Unique == r.Handle {
				m.fuse.fail(*f.blocked, unix.EINTR)
				f.blocked = nil
			}
		}
	default:
		m.fuse.fail(r, unix.ENOSYS)
	}
}

func (d fuseDevice) reply(r fuseRequest, body any)        { d.send(r.Unique, 0, body) }
func (d fuseDevice) fail(r fuseRequest, errno unix.Errno) { d.send(r.Unique, -int32(errno), []byte{}) }
func (d fuseDevice) wake(poller uint64)                   { d.send(0, fuseNotifyPoll, poller) }

func (d fuseDevice) send(unique uint64, code int32, body any) {
	const headerBytes = 16
	var message []byte
	for _, field := range []any{uint32(headerBytes + binary.Size(body)), code, unique, body} {
		message, _ = binary.Append(message, binary.NativeEndian, field) // each has a fixed size
	}
	_, _ = d.Write(message) // it fails if the caller has gone
}
