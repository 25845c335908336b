package side

import (
	"cmp"
	"errors"
	"io"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// Requests says how a Client sends requests.
type Requests int

// The kinds of requests.
const (
	NoRequests     Requests = iota
	BackToBack              // on one connection
	NewConnections          // back to back, each on its own connection
	Sparse                  // on sparseConnections, each once in sparseInterval
	OnceBusy                // the same, after each connection has carried busyBytes in the direction of the flows
)

// Several connections give enough samples for a percentile, even if each request waits long.
const (
	sparseConnections = 16
	sparseInterval    = 40 * time.Millisecond
)

// Load is the traffic of one measurement.
type Load struct {
	Flows    int // as fast as they can
	Upload   bool
	BothWays bool // every second flow is a download, although Upload is set
	UDP      bool
	Requests Requests
	Timeout  time.Duration // of a request or a connect

	// RequestBytes is the size of a request on an open connection; 0: requestBytes.
	RequestBytes int
	// AwaitClose lets the server close each new connection first, so that the client's port is free again at once.
	AwaitClose bool
}

// Outcome is the result of a window.
type Outcome struct {
	Download Transfer
	Times    []float64 // of the requests, in seconds
	TimedOut bool      // a request or a connect
}

// Client makes traffic to a Server. Its methods are called by JSON-RPC, so that it can run in a child kernel.
type Client struct {
	server   address
	load     Load
	flows    *flowGroup
	asking   []socket
	received meter
	timedOut bool // during Start
}

// client serves a Client on the standard streams.
func client(o options) (Result, error) {
	bypassScheduler()
	server, err := parseAddress(o.to)
	if err != nil {
		return Result{}, err
	}
	if err := rpc.Register(&Client{server: server}); err != nil {
		return Result{}, err
	}
	jsonrpc.ServeConn(Pipes{os.Stdin, os.Stdout})
	return Result{}, nil
}

// Pipes are the two directions of JSON-RPC.
type Pipes struct {
	io.Reader
	io.WriteCloser
}

// Start opens the connections, and starts the flows. Call Stop also after an error.
func (c *Client) Start(load Load, _ *struct{}) error {
	c.load = load
	c.flows = new(flowGroup)
	err := c.connectForRequests()
	if err == nil {
		err = c.startFlows()
	}
	c.timedOut = timedOut(err)
	if c.timedOut {
		return nil
	}
	return err
}

// Measure watches the downloads, and sends the requests.
func (c *Client) Measure(window time.Duration, outcome *Outcome) error {
	if c.timedOut {
		outcome.TimedOut = true
		return nil
	}
	times := make([][]float64, len(c.asking))
	errs := make([]error, len(c.asking))
	var askers sync.WaitGroup
	for i, s := range c.asking {
		askers.Go(func() {
			time.Sleep(time.Duration(i) * sparseInterval / sparseConnections)
			times[i], errs[i] = c.timeRequests(s, window)
		})
	}
	if c.load.Flows > 0 {
		outcome.Download = c.received.watch(window)
	}
	askers.Wait()
	outcome.Times = slices.Concat(times...)
	outcome.TimedOut = slices.ContainsFunc(errs, timedOut)
	return errors.Join(slices.DeleteFunc(errs, timedOut)...)
}

// Stop closes all connections. It fails if a flow has ended before.
func (c *Client) Stop(_ struct{}, _ *struct{}) error {
	for _, s := range c.asking {
		s.Close()
	}
	c.asking = nil
	return c.flows.stop()
}

func (c *Client) connect(port service) (socket, error) {
	s, err := c.server.open(port)
	if err != nil {
		return s, err
	}
	err = s.setTimeout(c.load.Timeout)
	if err == nil {
		err = unix.Connect(int(s), c.server.of(port))
	}
	for errors.Is(err, unix.EINTR) {
		err = unix.Connect(int(s), c.server.of(port))
	}
	if err != nil {
		return s, errors.Join(os.NewSyscallError("connect", err), s.Close())
	}
	return s, nil
}

func (c *Client) connectForRequests() error {
	count := map[Requests]int{BackToBack: 1, NewConnections: 1, Sparse: sparseConnections, OnceBusy: sparseConnections}
	port := echoService
	if c.load.Requests == OnceBusy {
		port = downloadEchoService
		if c.load.Upload {
			port = uploadEchoService
		}
	}
	for range count[c.load.Requests] {
		s, err := c.connect(port)
		if err != nil {
			return err
		}
		c.asking = append(c.asking, s)
		if err := keepBusy(s, port == uploadEchoService, port == downloadEchoService); err != nil {
			return err
		}
		if err := request(s, make([]byte, requestBytes)); err != nil {
			return err
		}
	}
	return nil
}

// startFlows first opens all connections, so that no handshake waits behind the data of other flows.
func (c *Client) startFlows() error {
	port := downloadService
	var timeout time.Duration
	switch {
	case c.load.UDP:
		port = datagramService
		timeout = burstTimeout
	case c.load.Upload:
		port = uploadService
	}
	begin := make(chan struct{})
	defer close(begin)
	for i := range c.load.Flows {
		port := port
		if c.load.BothWays && i%2 == 1 {
			port = downloadService
		}
		s, err := c.connect(port)
		if err != nil {
			return err
		}
		var step func() error
		switch port {
		case datagramService:
			step = c.received.burstClient(s, c.load.Upload)
		case uploadService:
			step = writer(s, c.server.uploadBlock())
		default:
			step = c.received.reader(s)
		}
		c.flows.run(s, withPrelude(step, func() (err error) {
			<-begin
			if port == downloadService {
				_, err = s.Write([]byte{0})
			}
			return err
		}))
		if err := s.setTimeout(timeout); err != nil {
			return err
		}
	}
	return nil
}

func (c *Client) timeRequests(s socket, window time.Duration) (times []float64, err error) {
	// Without garbage collection, each new message would cost page faults.
	message := make([]byte, cmp.Or(c.load.RequestBytes, requestBytes))
	for end := time.Now().Add(window); len(times) == 0 || time.Now().Before(end); {
		begin := time.Now()
		if c.load.Requests == NewConnections {
			err = c.connectAndRequest(message)
		} else {
			err = request(s, message)
		}
		if err != nil {
			return times, err
		}
		times = append(times, time.Since(begin).Seconds())
		if c.load.Requests >= Sparse {
			time.Sleep(sparseInterval - time.Since(begin))
		}
	}
	return times, nil
}

func (c *Client) connectAndRequest(message []byte) error {
	s, err := c.connect(oneEchoService)
	if err != nil {
		return err
	}
	err = request(s, message)
	if err == nil && c.load.AwaitClose {
		_, err = io.Copy(io.Discard, s)
	}
	return errors.Join(err, s.Close())
}

func request(s socket, message []byte) error {
	if _, err := s.Write(message); err != nil {
		return err
	}
	_, err := io.ReadFull(s, message)
	return err
}
