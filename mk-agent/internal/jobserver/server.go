// Package jobserver is the child's end of package job. It takes the host's requests, and gives a job its streams,
// its user and its localhost. The agent's main loop starts the process, and passes signals.
package jobserver

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"mknet/internal/job"
)

var errNoJob = errors.New("the child has no job")

// stopSignals are those after which the host soon cuts the power.
var stopSignals = []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT}

// Call is a request for the main loop: job.Start or job.Signal. Answer it once.
type Call struct {
	job.Request
	stream  *job.Stream
	host    *job.Peer
	streams map[job.Kind]*job.Stream // of a Start with a command, until Launch takes them
	server  *Server
}

// Answer replies to the host. After a Start without an error, that host hears of the end.
func (c Call) Answer(err error) {
	if c.Kind == job.Start && err == nil {
		c.server.mu.Lock()
		c.server.host = c.host
		c.server.mu.Unlock()
	}
	c.stream.Reply(job.Reply{}, err)
	c.stream.Close()
	for _, unused := range c.streams { // the host waits for their ends
		unused.Close()
	}
}

// Server serves one host after the other.
type Server struct {
	Calls chan Call

	channel    *job.Channel
	log        *slog.Logger
	isStopping atomic.Bool

	mu   sync.Mutex
	host *job.Peer // the last host that started a job
	job  *running  // nil without a job
}

// New returns a Server. The sessions must have channel as their job.Link.
func New(channel *job.Channel, log *slog.Logger) *Server {
	return &Server{
		Calls:   make(chan Call),
		channel: channel,
		log:     log,
	}
}

// Serve takes requests until ctx ends.
func (s *Server) Serve(ctx context.Context) {
	for {
		host, err := s.channel.AcceptHost(ctx)
		if err != nil {
			return
		}
		err = s.serveHost(ctx, host)
		s.log.Debug("the host's streams have ended", "err", err)
	}
}

func (s *Server) serveHost(ctx context.Context, host *job.Peer) error {
	var requests sync.WaitGroup
	defer requests.Wait()
	defer host.Close()
	defer context.AfterFunc(ctx, host.Close)()
	streams := map[job.Kind]*job.Stream{}
	followsClock := false
	for {
		req, stream, err := host.Accept()
		if err != nil {
			return err
		}
		call := Call{
			Request: req,
			stream:  stream,
			host:    host,
			server:  s,
		}
		switch req.Kind {
		case job.Stdin, job.Stdout, job.Stderr:
			streams[req.Kind] = stream
		case job.Clock:
			followsClock = s.followClock(stream, &requests)
		case job.Start:
			if followsClock || (req.Command != nil && s.hasStarted()) {
				call.Time = time.Time{} // it is late by its travel time, so it would step the clock backwards
			}
			call.streams = streams
			streams = map[job.Kind]*job.Stream{}
			s.pass(ctx, call)
		case job.Signal:
			if slices.Contains(stopSignals, syscall.Signal(req.Signal)) {
				s.isStopping.Store(true)
			}
			s.pass(ctx, call)
		default:
			requests.Go(func() { s.answer(ctx, req, stream) })
		}
	}
}

func (s *Server) pass(ctx context.Context, call Call) {
	select {
	case s.Calls <- call:
	case <-ctx.Done():
	}
}

// answer serves the requests that the main loop need not see.
func (s *Server) answer(ctx context.Context, req job.Request, stream *job.Stream) {
	defer stream.Close()
	s.mu.Lock()
	j := s.job
	s.mu.Unlock()
	switch {
	case j == nil:
		stream.Reply(job.Reply{}, errNoJob)
	case req.Kind == job.Resize:
		stream.Reply(job.Reply{}, j.stdio.resize(req.Size))
	case req.Kind == job.Localhost:
		stream.Reply(job.Reply{}, j.localhost.forward(req.Ports))
	case req.Kind == job.Servers && req.Wait:
		j.localhost.reportChange(ctx, req.Ports, stream)
	case req.Kind == job.Servers:
		stream.Reply(job.Reply{Ports: j.localhost.servers()}, nil)
	case req.Kind == job.Connect && len(req.Ports) == 1:
		j.localhost.connect(ctx, req.Ports[0], stream)
	default:
		stream.Reply(job.Reply{}, errors.ErrUnsupported)
	}
}

// Ending describes the end of a command.
type Ending struct {
	Status      int
	Cause       error  // why the command has not run, or not whole; may be nil
	MemoryKills uint64 // how many processes the kernel has killed for lack of memory
	MemoryBytes uint64 // the child's total memory
}

// End tells the host the status, and waits until it has written all output. Call End after all processes of the job
// have ended.
func (s *Server) End(ctx context.Context, ending Ending) error {
	s.mu.Lock()
	host := s.host
	j := s.job
	s.mu.Unlock()
	if host == nil {
		return nil
	}
	req := job.Request{Kind: job.End, Status: uint8(ending.Status)}
	req.MemoryKills = ending.MemoryKills
	req.MemoryBytes = ending.MemoryBytes
	if ending.Cause != nil {
		req.Error = ending.Cause.Error()
	}
	if j != nil {
		req.Ports = j.localhost.refused()
	}
	_, err := host.Call(ctx, req)
	return err
}
