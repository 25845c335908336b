package side

import (
	"errors"
	"net/netip"
	"os"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"
)

// CongestionControl is that of Client and Server, whatever the machine's default is.
const CongestionControl = "cubic"

// socket is a blocking socket, because Go's poller would cost more than the packets.
type socket struct {
	*os.File
	fd int
}

func newSocket(fd int) socket { return socket{os.NewFile(uintptr(fd), "socket"), fd} }

// reserveProcessors gives each flow a processor of Go's scheduler, so that no blocking call loses its own.
func reserveProcessors() { runtime.GOMAXPROCS(80) }

// openSocket opens a socket for a service. An accepted connection inherits its options.
func openSocket(s service) (socket, error) {
	kind := unix.SOCK_STREAM
	if s == datagramService {
		kind = unix.SOCK_DGRAM
	}
	fd, err := unix.Socket(unix.AF_INET, kind|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return socket{}, err
	}
	switch s {
	case datagramService:
		err = errors.Join(
			unix.SetsockoptInt(fd, unix.SOL_UDP, unix.UDP_GRO, 1),
			unix.SetsockoptInt(fd, unix.SOL_UDP, unix.UDP_SEGMENT, datagramBytes),
			unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_RCVBUF, 4<<20))
	default:
		err = unix.SetsockoptString(fd, unix.IPPROTO_TCP, unix.TCP_CONGESTION, CongestionControl)
	}
	if err != nil {
		return socket{}, errors.Join(err, unix.Close(fd))
	}
	return newSocket(fd), nil
}

func (s service) at(server netip.Addr) unix.Sockaddr {
	return &unix.SockaddrInet4{Addr: server.As4(), Port: int(s)}
}

// setTimeout limits each connect, read and write. Zero means no limit.
func (s socket) setTimeout(limit time.Duration) error {
	t := unix.NsecToTimeval(limit.Nanoseconds())
	return errors.Join(
		unix.SetsockoptTimeval(s.fd, unix.SOL_SOCKET, unix.SO_RCVTIMEO, &t),
		unix.SetsockoptTimeval(s.fd, unix.SOL_SOCKET, unix.SO_SNDTIMEO, &t))
}

// timedOut reports whether a call has reached the limit of setTimeout: socket(7).
func timedOut(err error) bool {
	return errors.Is(err, unix.EAGAIN) || errors.Is(err, unix.EINPROGRESS) || errors.Is(err, unix.EALREADY)
}

// flowGroup owns sockets, and the goroutines that use them.
type flowGroup struct {
	stopping atomic.Bool
	running  sync.WaitGroup

	mu      sync.Mutex
	sockets []socket
	err     error // of the flows that have ended before stop
}

// run takes ownership of s, and repeats step until it fails or the group stops.
func (g *flowGroup) run(s socket, step func() error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.sockets = append(g.sockets, s)
	g.running.Go(func() {
		var err error
		for err == nil && !g.stopping.Load() {
			err = step()
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		if !g.stopping.Load() {
			g.err = err
		}
	})
}

// stop resets all connections, so that their buffers do not drain into the next measurement.
// The caller must not call run meanwhile.
func (g *flowGroup) stop() error {
	g.stopping.Store(true)
	for _, s := range g.sockets {
		_ = unix.SetsockoptLinger(s.fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
		_ = unix.Shutdown(s.fd, unix.SHUT_RDWR) // wakes the flow; fails if the peer was first
	}
	g.running.Wait()
	for _, s := range g.sockets {
		s.Close()
	}
	return g.err
}

// withPrelude returns a step of a flow that runs prelude before its first turn.
func withPrelude(step, prelude func() error) func() error {
	once := sync.OnceValue(prelude)
	return func() error {
		if err := once(); err != nil {
			return err
		}
		return step()
	}
}
