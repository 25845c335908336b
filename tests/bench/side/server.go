package side

import (
	"errors"
	"io"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// service is a port of the Server.
type service int

const (
	downloadService service = 5001 + iota
	uploadService
	echoService         // returns each request
	downloadEchoService // first sends busyBytes
	uploadEchoService   // first takes busyBytes
	oneEchoService      // returns one request, and closes
	datagramService
)

const (
	requestBytes = 1000
	busyBytes    = 2 << 20
)

// Server is the other end of a Client. It runs until the process ends.
type Server struct {
	address  address
	received meter

	mu         sync.Mutex
	flows      *flowGroup
	pacedMbits int
}

// Serve opens the server's sockets in the network namespace of the calling thread.
func Serve(at string) (*Server, error) {
	bypassScheduler()
	local, err := parseAddress(at)
	if err != nil {
		return nil, err
	}
	server := &Server{address: local, flows: new(flowGroup)}
	last := datagramService
	if local.family != unix.AF_INET {
		last = oneEchoService
	}
	for port := downloadService; port <= last; port++ {
		s, err := local.open(port)
		if err != nil {
			return nil, err
		}
		// The connections of an earlier server may still be in TIME_WAIT.
		if err := unix.SetsockoptInt(int(s), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
			return nil, err
		}
		if err := unix.Bind(int(s), local.of(port)); err != nil {
			return nil, err
		}
		if port == datagramService {
			go func() {
				defer s.Close()
				server.received.serveBursts(s)
			}()
			continue
		}
		if err := unix.Listen(int(s), 1024); err != nil {
			return nil, err
		}
		go server.accept(s, port)
	}
	return server, nil
}

// Watch measures the uploads.
func (v *Server) Watch(window time.Duration) Transfer { return v.received.watch(window) }

// Pace limits each later download to so many Mbit/s. Zero means no limit.
func (v *Server) Pace(mbits int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.pacedMbits = mbits
}

// Reset ends all connections.
func (v *Server) Reset() {
	v.mu.Lock()
	defer v.mu.Unlock()
	_ = v.flows.stop() // the client has reset them
	v.flows = new(flowGroup)
}

func (v *Server) accept(listener socket, port service) {
	defer listener.Close()
	message := make([]byte, requestBytes)
	for {
		fd, _, err := unix.Accept4(int(listener), unix.SOCK_CLOEXEC)
		if errors.Is(err, unix.EINTR) || errors.Is(err, unix.ECONNABORTED) {
			continue
		}
		if err != nil {
			return
		}
		s := socket(fd)
		if port == oneEchoService { // without a second thread to wake
			_ = errors.Join(s.setTimeout(time.Second), answer(s, message), s.Close()) // the client reports a failure
			continue
		}
		v.mu.Lock()
		switch port {
		case downloadService:
			v.flows.run(s, v.downloadLocked(s))
		case uploadService:
			v.flows.run(s, v.received.reader(s))
		default:
			v.flows.run(s, echoer(s, port))
		}
		v.mu.Unlock()
	}
}

// downloadLocked returns the step of a download. It waits until the client has opened all its connections.
func (v *Server) downloadLocked(s socket) func() error {
	var err error
	if v.pacedMbits > 0 {
		err = unix.SetsockoptInt(int(s), unix.SOL_SOCKET, unix.SO_MAX_PACING_RATE, v.pacedMbits*1e6/8)
	}
	if v.address.family == unix.AF_UNIX { // such a connection inherits no buffer
		err = unix.SetsockoptInt(int(s), unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, streamBufferBytes)
	}
	return withPrelude(writer(s, block), func() error {
		_, errRead := s.Read(make([]byte, 1))
		return errors.Join(err, errRead)
	})
}

// echoer returns the step of a flow that answers requests.
func echoer(s socket, port service) func() error {
	message := make([]byte, requestBytes)
	step := func() error {
		n, err := s.Read(message) // a request may be shorter
		if err == nil {
			_, err = s.Write(message[:n])
		}
		return err
	}
	return withPrelude(step, func() error { return keepBusy(s, port == downloadEchoService, port == uploadEchoService) })
}

// answer returns one request. message is its buffer.
func answer(s socket, message []byte) error {
	if _, err := io.ReadFull(s, message); err != nil {
		return err
	}
	_, err := s.Write(message)
	return err
}

// keepBusy sends or receives busyBytes, or does nothing.
func keepBusy(s socket, sends, receives bool) (err error) {
	switch {
	case sends:
		_, err = s.Write(make([]byte, busyBytes))
	case receives:
		_, err = io.CopyN(io.Discard, s, busyBytes)
	}
	return err
}
