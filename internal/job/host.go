package job

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"syscall"
	"time"

	"mknet/spec/pump"
)

// ErrNotStarted is returned for a call that needs an agent, if none has answered yet. Older agents never do.
var ErrNotStarted = errors.New("the child's job has not started")

// Config describes the host's end.
type Config struct {
	// Command is the job. Without one, the agent starts its own command and gets only time and signals.
	Command *Command
	// Stdin, Stdout and Stderr belong to Command. A Read or Write that waits may outlast Close.
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	// Denials makes the text of $MKNET_DENIALS. Its calls do not overlap. It may be nil.
	Denials func(ctx context.Context, refusedPorts []uint16) string
	// Exited is called when the job has exited. Its output may still wait for the reader. It may be nil.
	Exited func()
}

// Result is the end of a job, or of the agent's own command.
type Result struct {
	Status       int
	Cause        string   // why the command has not run, or not whole; printable
	RefusedPorts []uint16 // of the child's localhost, the latest first
	MemoryKills  uint64   // how many processes the child's kernel has killed for lack of memory
	MemoryBytes  uint64   // the child's total memory; 0 if the agent does not tell it
}

// Host is the host's end, for one boot of a child. It is safe for concurrent use.
type Host struct {
	*Channel
	cfg     Config
	cancel  context.CancelFunc
	running sync.WaitGroup

	started chan struct{}
	done    chan struct{}
	finish  sync.Once
	result  Result
	err     error

	calls     sync.Mutex // held from the choice of localhost to the agent's reply
	localhost []uint16

	mu    sync.Mutex
	agent *Peer // nil until it has taken Start
}

// NewHost returns a Host that starts the job as soon as an agent speaks on its Link. Close it.
func NewHost(cfg Config) *Host {
	ctx, cancel := context.WithCancel(context.Background())
	h := &Host{
		Channel: NewChannel(Window),
		cfg:     cfg,
		cancel:  cancel,
		started: make(chan struct{}),
		done:    make(chan struct{}),
	}
	h.running.Go(func() { h.run(ctx) })
	return h
}

// Close ends the streams.
func (h *Host) Close() {
	h.cancel()
	h.running.Wait()
}

// Started is closed when an agent has taken the job.
func (h *Host) Started() <-chan struct{} { return h.started }

// Done is closed when Result is known: all output is written, or the job is lost.
func (h *Host) Done() <-chan struct{} { return h.done }

// Result waits for Done.
func (h *Host) Result() (Result, error) {
	<-h.done
	return h.result, h.err
}

func (h *Host) end(result Result, err error) {
	h.finish.Do(func() {
		h.result = result
		h.err = err
		close(h.done)
	})
}

// Deliver is part of Link. A broken frame ends the job too.
func (h *Host) Deliver(ctx context.Context, body []byte) error {
	err := h.Channel.Deliver(ctx, body)
	if err != nil {
		h.end(Result{}, err)
	}
	return err
}

// run serves one agent after the other. A job goes only to the first, because it must not run twice.
func (h *Host) run(ctx context.Context) {
	for {
		agent, err := h.acceptAgent(ctx)
		if err != nil {
			h.end(Result{}, err)
			return
		}
		err = h.serve(ctx, agent)
		if h.cfg.Command != nil || !errors.Is(err, errReplaced) {
			h.end(Result{}, explain(err))
			return
		}
	}
}

func explain(err error) error {
	if errors.Is(err, errReplaced) {
		return errors.New("the child's mk-agent has restarted, so the job is lost")
	}
	if _, refused := errors.AsType[*RefusedError](err); refused {
		return err
	}
	return fmt.Errorf("the job's streams have failed: %w", err)
}

// serve starts the job, and answers the agent until that fails.
func (h *Host) serve(ctx context.Context, agent *Peer) error {
	defer agent.Close()
	defer context.AfterFunc(ctx, agent.Close)()
	outputs, err := h.openStreams(ctx, agent)
	if err != nil {
		return err
	}
	if err := h.start(ctx, agent); err != nil {
		return err
	}
	for {
		req, stream, err := agent.Accept()
		if err != nil {
			return err
		}
		switch {
		case req.Kind == Denials && h.cfg.Denials != nil:
			stream.Reply(Reply{Text: h.cfg.Denials(ctx, req.Ports)}, nil)
		case req.Kind == End:
			if h.cfg.Exited != nil {
				h.cfg.Exited()
			}
			result := Result{
				Status:       int(req.Status),
				Cause:        pump.Printable(req.Error),
				RefusedPorts: req.Ports,
				MemoryKills:  req.MemoryKills,
				MemoryBytes:  req.MemoryBytes,
			}
			h.end(result, outputs.wait(ctx))
			stream.Reply(Reply{}, nil)
		default:
			stream.Reply(Reply{}, errors.ErrUnsupported)
		}
		stream.Close()
	}
}

func (h *Host) start(ctx context.Context, agent *Peer) error {
	h.calls.Lock()
	req := Request{
		Kind:    Start,
		Time:    time.Now(),
		Command: h.cfg.Command,
		Ports:   h.localhost,
	}
	defer h.calls.Unlock()
	if _, err := agent.Call(ctx, req); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.agent == nil {
		close(h.started)
	}
	h.agent = agent
	return nil
}

func (h *Host) peer() (*Peer, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.agent == nil {
		return nil, ErrNotStarted
	}
	return h.agent, nil
}

func (h *Host) call(ctx context.Context, req Request) (Reply, error) {
	agent, err := h.peer()
	if err != nil {
		return Reply{}, err
	}
	return agent.Call(ctx, req)
}

// Signal sends a signal to the job, or to the agent's own command. The error is a *RefusedError if none runs.
func (h *Host) Signal(ctx context.Context, s syscall.Signal) error {
	_, err := h.call(ctx, Request{Kind: Signal, Signal: int(s)})
	return err
}

// Resize changes the size of the job's terminal.
func (h *Host) Resize(ctx context.Context, size Size) error {
	_, err := h.call(ctx, Request{Kind: Resize, Size: size})
	return err
}

// SetLocalhost makes these ports of the job's localhost lead to the child's gateway, and no others.
func (h *Host) SetLocalhost(ports []uint16) error {
	h.calls.Lock()
	defer h.calls.Unlock()
	ctx, cancel := context.WithTimeout(context.Background(), callTime)
	defer cancel()
	_, err := h.call(ctx, Request{Kind: Localhost, Ports: ports})
	if err != nil && !errors.Is(err, ErrNotStarted) {
		return err
	}
	h.localhost = ports
	return nil
}

// Servers returns the TCP ports on which the job's localhost listens.
func (h *Host) Servers() ([]uint16, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTime)
	defer cancel()
	reply, err := h.call(ctx, Request{Kind: Servers})
	if errors.Is(err, ErrNotStarted) {
		return nil, nil
	}
	return reply.Ports, err
}

// Connect connects to a TCP port of the job's localhost.
func (h *Host) Connect(ctx context.Context, port uint16) (*Stream, error) {
	agent, err := h.peer()
	if err != nil {
		return nil, err
	}
	_, stream, err := agent.ask(ctx, Request{Kind: Connect, Ports: []uint16{port}})
	return stream, err
}
