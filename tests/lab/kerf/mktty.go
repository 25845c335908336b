package kerf

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

const (
	mkttyPath = "/dev/mktty"
	// mkttyBytes fit into the ring of one open file. The driver drops the rest.
	mkttyBytes = 16<<10 - 1
)

// mktty is the host's side of drivers/tty/mktty.c. fuse.go makes it a file.
type mktty struct {
	fuse   fuseDevice
	exists func(id int) bool

	mu    sync.Mutex
	files []*ttyFile // in the order of their opening; the index is the handle
}

// ttyFile is one open file.
type ttyFile struct {
	id     int // of the instance; 0 before the first write, and after close
	unread bytes.Buffer
	// deaf is true after a poll before the first write. The driver then gives epoll no wait queue, and epoll asks
	// for one only once. That happens with os.OpenFile.
	deaf    bool
	poller  uint64       // FUSE's handle, or 0
	blocked *fuseRequest // a read that waits
}

type childConsole struct {
	tty *mktty
	id  int
}

// Write gives output to the newest open file of the instance, and to no other. Without one, the output is lost.
func (c childConsole) Write(text []byte) (int, error) {
	c.tty.mu.Lock()
	defer c.tty.mu.Unlock()
	for _, f := range slices.Backward(c.tty.files) {
		if f.id == c.id {
			f.unread.Write(text[:min(len(text), mkttyBytes-f.unread.Len())])
			c.tty.wakeLocked(f)
			break
		}
	}
	return len(text), nil
}

func (m *mktty) wakeLocked(f *ttyFile) {
	if request := f.blocked; request != nil {
		f.blocked = nil
		m.readLocked(f, *request)
	}
	if f.poller != 0 && !f.deaf {
		m.fuse.wake(f.poller)
	}
}

func (m *mktty) readLocked(f *ttyFile, r fuseRequest) {
	switch {
	case f.id == 0:
		m.fuse.fail(r, unix.ENOTCONN)
	case f.unread.Len() > 0:
		m.fuse.reply(r, f.unread.Next(int(r.Size)))
	case r.FileFlags&unix.O_NONBLOCK != 0:
		m.fuse.fail(r, unix.EAGAIN)
	default:
		f.blocked = &r
	}
}

// write selects the instance by the first write. Later ones are the child's input, which is not played.
func (m *mktty) write(r fuseRequest, text string) {
	id, _ := strconv.Atoi(strings.TrimSuffix(text, "\n"))
	exists := m.exists(id) // before our mutex, because a boot writes to its console with that of the host
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.files[r.Handle]
	switch {
	case f.id != 0:
	case id < 1:
		m.fuse.fail(r, unix.EINVAL)
		return
	case !exists:
		m.fuse.fail(r, unix.ENODEV)
		return
	default:
		f.id = id
	}
	m.fuse.reply(r, [2]uint32{r.Size})
}

func (f *ttyFile) poll(poller uint64) (events uint32) {
	f.poller = poller
	f.deaf = f.deaf || f.id == 0
	if f.unread.Len() > 0 {
		return unix.POLLIN | unix.POLLOUT
	}
	return unix.POLLOUT
}
