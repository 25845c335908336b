package side

import (
	"errors"
	"io"
	"net/netip"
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
	received meter

	mu    sync.Mutex
	flows *flowGroup
}

// Serve opens the server's sockets in the network namespace of the calling thread.
func Serve(address netip.Addr) (*Server, error) {
	bypassScheduler()
	server := &Server{flows: new(flowGroup)}
	for port := downloadService; port <= datagramService; port++ {
		s, err := openSocket(port)
		if err != nil {
			return nil, err
		}
		// The connections of an earlier server may still be in TIME_WAIT.
		if err := unix.SetsockoptInt(int(s), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1); err != nil {
			return nil, err
		}
		if err := unix.Bind(int(s), port.at(address)); err != nil {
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
			v.flows.run(s, afterFirstByte(s, writer(s)))
		case uploadService:
			v.flows.run(s, v.received.reader(s))
		default:
			v.flows.run(s, echoer(s, port))
		}
		v.mu.Unlock()
	}
}

// afterFirstByte delays a download until the client has opened all its connections.
func afterFirstByte(s socket, step func() error) func() error {
	return withPrelude(step, func() error {
		_, err := s.Read(make([]byte, 1))
		return err
	})
}

// echoer returns the step of a flow that answers requests.
func echoer(s socket, port service) func() error {
	message := make([]byte, requestBytes)
	step := func() error { return answer(s, message) }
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
