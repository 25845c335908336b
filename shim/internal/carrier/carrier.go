// Package carrier runs a shim: it attaches to the endpoint, keeps a session with the agent
// while the binding exists, and gives the endpoint back. The life section of spec/pump.md
// describes it.
package carrier

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"time"

	"mknet/shim/internal/binding"
	data "mknet/shim/pump"
	"mknet/shim/session"
	"mknet/shim/transport"
	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/crash"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

var (
	sessionConfirmed = crash.New("shim.session-confirmed")
	sessionEnded     = crash.New("shim.session-ended")
	queuesClosed     = crash.New("shim.queues-closed")
	nextTokenUsed    = crash.New("shim.next-token-used") // the agent holds the next token, its file has not replaced the current one yet
	tokenCommitted   = crash.New("shim.token-committed")
)

// Time limits for calls of mknetd.
const (
	joinBudget   = 15 * time.Second       // BIND and ATTACH, with a restart of mknetd
	undoBudget   = 5 * time.Second        // UNBIND after a failed join
	leaveBudget  = 20 * time.Second       // an UNBIND may have to complete a DEL
	lookupBudget = 500 * time.Millisecond // the shim does not dial meanwhile
	// A shim without a session asks mknetd after checkAfter, and then every checkEvery,
	// whether its binding still exists. An agent that only restarts is back before that.
	checkAfter = time.Second
	checkEvery = 5 * time.Second
)

type Config struct {
	Daemon    binding.Daemon
	Request   binding.Request
	Agent     transport.Address
	Dial      func(context.Context, transport.Address) (net.Conn, error)
	Tokens    *Tokens
	ChildLink string // "mkn0", ...
	Sealed    bool
	Keepalive time.Duration
	// ConnectTimeout ends a shim that has never reached its agent, ReconnectTimeout one
	// that has lost it; 0: never.
	ConnectTimeout, ReconnectTimeout time.Duration
	Figures                          Figures // nil: report no counters
	Log                              *slog.Logger
	// Changed gets the status after each change of state or of the cause for being offline, and at
	// the end. Run calls it, and waits for it. It may be nil.
	Changed func(Status)
}

// Carrier is one shim.
type Carrier struct {
	cfg      Config
	counters data.Counters

	reportNow chan struct{} // asks for an early report; capacity 1
	sessions  session.LogLimit

	withoutDNS bool // the agent has refused it; only Run uses this

	mu     sync.Mutex
	status Status
	before api.Counters // of earlier shims of the endpoint
}

// New returns a Carrier that has done nothing yet.
func New(cfg Config) *Carrier {
	// That transport can lose messages and mix connections. Only a seal notices it.
	cfg.Sealed = cfg.Sealed || cfg.Agent.Multikernel()
	c := &Carrier{cfg: cfg, reportNow: make(chan struct{}, 1)}
	c.status = Status{Sandbox: cfg.Request.Sandbox, Agent: cfg.Agent.String(), State: Joining, Since: time.Now(), Sealed: cfg.Sealed}
	return c
}

// Run carries packets until ctx ends, which is no error, or until an error that a retry
// cannot cure. It calls joined once, after the first ATTACH.
func (c *Carrier) Run(ctx context.Context, joined func(endpoint.Endpoint)) error {
	c.announce()
	defer c.announce()
	b, err := c.join(ctx)
	if b == nil {
		c.setEnded(err)
		return err
	}
	joined(b.Endpoint)
	stopReports := c.startReports(b.Endpoint.Generation)
	err = c.carry(ctx, &b)
	c.setEnded(err)
	stopReports() // before UNBIND: mknetd accepts reports only from a bound shim
	// Close the queues before UNBIND, because another shim may get the TUN then.
	err = errors.Join(err, b.Close())
	queuesClosed.Here()
	if ctx.Err() == nil || c.cfg.Request.Nonce != "" { // the runtime makes the UNBIND for its own BIND
		return err
	}
	leaveCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveBudget)
	defer cancel()
	return errors.Join(err, binding.Leave(leaveCtx, c.cfg.Daemon, b.Endpoint.Generation, c.cfg.Request.Sandbox))
}

// join binds and attaches, and waits for mknetd if that restarts. If it gives up, it takes
// its BIND back. Both results are nil if ctx has ended.
func (c *Carrier) join(ctx context.Context) (*binding.Binding, error) {
	limited, cancel := context.WithTimeout(ctx, joinBudget)
	defer cancel()
	joiner := binding.NewJoiner(c.cfg.Daemon, c.cfg.Request)
	var wait backoff
	for {
		b, err := joiner.Join(limited)
		if err == nil {
			c.note(b)
			return b, nil
		}
		if retryable(err) {
			c.cfg.Log.Debug("mknetd is not ready", "err", err)
			if wait.wait(limited) {
				continue
			}
		}
		undone := c.undo(ctx, joiner)
		if ctx.Err() != nil {
			return nil, undone
		}
		return nil, errors.Join(err, undone)
	}
}

// undo takes back the BIND of a failed join, even if ctx has ended.
func (c *Carrier) undo(ctx context.Context, joiner *binding.Joiner) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), undoBudget)
	defer cancel()
	var wait backoff
	for {
		err := joiner.Undo(ctx)
		if err == nil || !retryable(err) || !wait.wait(ctx) {
			return err
		}
	}
}

// retryable reports whether err may go away while mknetd restarts.
func retryable(err error) bool {
	var refusal *api.Error
	return errors.As(err, &refusal) && refusal.Retryable || errors.Is(err, client.ErrUnreachable)
}

func (c *Carrier) note(b *binding.Binding) {
	c.mu.Lock()
	c.status.Generation, c.status.Address, c.status.MTUBytes = b.Endpoint.Generation, b.Address().String(), b.Endpoint.MTUBytes
	if b.Endpoint.DualStack() {
		c.status.Address6 = b.Address6().String()
	}
	c.mu.Unlock()
	c.cfg.Log.Info("attached", "endpoint", b.Endpoint.Generation.Short(), "link", b.Endpoint.IfName, "address", b.Address().String(),
		"mtu", b.Endpoint.MTUBytes, "queues", len(b.Queues), "offloads", b.Offloads.String())
}

// carry runs one session after the other. It replaces b if the shim has to attach again.
func (c *Carrier) carry(ctx context.Context, b **binding.Binding) error {
	wait := backoff{leaky: c.cfg.Agent.Multikernel()}
	wrongPeers := 0 // handshakes since the last session
	lost, ever, checked := time.Now(), false, time.Time{}
	c.setConnecting(nil)
	for {
		connected, err := c.session(ctx, *b)
		if ctx.Err() != nil {
			return nil
		}
		if connected > 0 {
			lost, ever, wrongPeers = time.Now(), true, 0
			if connected > time.Second {
				wait.reset() // a session that ended at once does not reset the delay
			}
		}
		c.report(err, connected > 0, wait.next == 0)
		if wrongPeer(err) {
			wrongPeers++
		}
		if fatal(err) || wrongPeers == c.wrongPeerLimit() {
			return err
		}
		limit := c.cfg.ConnectTimeout
		if ever {
			limit = c.cfg.ReconnectTimeout
		}
		if limit > 0 && time.Since(lost) > limit {
			return fmt.Errorf("agent not reached for %s: %w", limit, err)
		}
		c.setConnecting(err)
		if errors.As(err, new(*data.QueueError)) {
			if err := c.attachAgain(ctx, b); err != nil {
				return err
			}
		} else if time.Since(lost) > checkAfter && time.Since(checked) > checkEvery {
			checked = time.Now()
			if err := c.stillBound(ctx, (*b).Endpoint); err != nil {
				return err
			}
		}
		if !wait.wait(ctx) {
			return nil
		}
	}
}

// level is info for about one line a second, else debug, because a child can end its
// sessions as often as it likes.
func (c *Carrier) level() slog.Level {
	if _, ok := c.sessions.Allow(time.Now()); ok {
		return slog.LevelInfo
	}
	return slog.LevelDebug
}

// report logs why there is no session. The first attempt and the first after a session are
// logged at info, all others at debug, because there are several a second.
func (c *Carrier) report(err error, ended, first bool) {
	level := slog.LevelDebug
	if ended || first {
		level = c.level()
	}
	gen := c.Status().Generation.Short()
	if ended {
		c.cfg.Log.Log(context.Background(), level, "session ended", "endpoint", gen, "err", err)
		return
	}
	c.cfg.Log.Log(context.Background(), level, "agent not reached", "endpoint", gen, "err", err)
}

// stillBound asks mknetd whether the binding still exists.
func (c *Carrier) stillBound(ctx context.Context, attached endpoint.Endpoint) error {
	ctx, cancel := context.WithTimeout(ctx, lookupBudget)
	defer cancel()
	return binding.StillBound(ctx, c.cfg.Daemon, attached)
}

// attachAgain opens all queues again after one has failed, because that moves the indices
// of the others. It needs a new BIND, so it cannot do this if the runtime makes the BIND.
func (c *Carrier) attachAgain(ctx context.Context, b **binding.Binding) error {
	gen := (*b).Endpoint.Generation
	_ = (*b).Close() // may fail if the link is gone
	if err := c.stillBound(ctx, (*b).Endpoint); err != nil {
		return err
	}
	if c.cfg.Request.Nonce != "" {
		return fmt.Errorf("%w: a queue of the TUN failed, and only the runtime can bind again", binding.ErrGone)
	}
	fresh, err := c.join(ctx)
	if fresh == nil {
		return err
	}
	if fresh.Endpoint.Generation != gen {
		return errors.Join(fmt.Errorf("%w: the attachment is now endpoint %s", binding.ErrGone, fresh.Endpoint.Generation), fresh.Close())
	}
	*b = fresh
	return nil
}

// session runs one session. It returns how long that lasted, 0 if it did not begin, and the
// reason of its end.
func (c *Carrier) session(ctx context.Context, b *binding.Binding) (time.Duration, error) {
	s, err := c.open(ctx, b)
	if err != nil {
		c.noteRefusedDNS(err)
		return 0, err
	}
	first := c.Status().NoIPv6 == ""
	c.setConnected(s)
	if first && s.Ack.NoIPv6 != "" {
		c.cfg.Log.Log(ctx, c.level(), "the child has no IPv6", "endpoint", b.Endpoint.Generation.Short(), "reason", s.Ack.NoIPv6)
	}
	c.cfg.Log.Log(ctx, c.level(), "connected", "endpoint", b.Endpoint.Generation.Short(), "lanes", s.Ack.Lanes, "sealed", s.Config.Sealed)
	sessionConfirmed.Here()
	begin := time.Now()
	err = s.Carry(ctx, b.Queues, transport.MessageBytes(c.cfg.Agent.Multikernel()), &c.counters)
	sessionEnded.Here()
	return max(time.Since(begin), 1), err
}

// open makes a session. The agent may hold the current token or the next one.
func (c *Carrier) open(ctx context.Context, b *binding.Binding) (*session.Session, error) {
	ep := b.Endpoint
	lanes := transport.Lanes(len(b.Queues), c.cfg.Agent.Multikernel())
	offer := pump.LinkConfig{
		Link: c.cfg.ChildLink, Address: b.Address(), Gateway: ep.Gateway, MTUBytes: ep.MTUBytes, DNS: c.dnsFor(ep),
		VnetHdr: b.Queues[0].VnetHeader(), Offloads: b.Offloads, Lanes: lanes, Windows: transport.Windows(lanes, c.cfg.Agent.Multikernel()),
		Keepalive: pump.Milliseconds(c.cfg.Keepalive), Sealed: c.cfg.Sealed,
	}
	if ep.DualStack() {
		offer.Address6, offer.Gateway6 = b.Address6(), endpoint.ChildGateway6
	}
	var err error
	for _, token := range c.cfg.Tokens.candidates() {
		var s *session.Session
		s, err = c.openWith(ctx, token, ep.Generation, offer)
		if !errors.Is(err, session.ErrAuthentication) {
			return s, err
		}
	}
	return nil, c.cfg.Tokens.explain(err, c.cfg.Request.Sandbox)
}

// openWith makes a session with one token, and commits the next token if the agent holds it.
func (c *Carrier) openWith(ctx context.Context, token pump.Token, gen endpoint.Generation, offer pump.LinkConfig) (*session.Session, error) {
	tokens, sandbox := c.cfg.Tokens, c.cfg.Request.Sandbox
	peer := &session.Client{
		Dial:      c.dial,
		Identity:  session.Identity{Sandbox: sandbox, Endpoint: gen},
		Token:     token,
		NextToken: func() (pump.Token, error) { return tokens.makeNext(sandbox) },
	}
	s, err := peer.Open(ctx, offer)
	if errors.As(err, new(*session.RefusedError)) && tokens.isNext(token) {
		return nil, errors.Join(err, tokens.commit()) // an agent refuses the link only after it has proven the token
	}
	if err != nil {
		return nil, err
	}
	if s.Rotated || tokens.isNext(token) {
		nextTokenUsed.Here()
		if err := tokens.commit(); err != nil {
			return nil, errors.Join(err, s.Close())
		}
		tokenCommitted.Here()
	}
	return s, nil
}

func (c *Carrier) dial(ctx context.Context) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	return c.cfg.Dial(ctx, c.cfg.Agent)
}

// wrongPeer reports whether a handshake has found another token or identity.
func wrongPeer(err error) bool {
	return errors.Is(err, session.ErrAuthentication) || errors.Is(err, ErrRebooted) || errors.As(err, new(*pump.MismatchError))
}

// wrongPeerLimit is how many such handshakes end the shim. On the multikernel transport one
// proves nothing, because it may have read a message of another connection.
func (c *Carrier) wrongPeerLimit() int {
	if c.cfg.Agent.Multikernel() {
		return 3
	}
	return 1
}

// fatal reports whether a retry is useless.
func fatal(err error) bool {
	var closed *data.PeerClosedError
	switch {
	case errors.Is(err, session.ErrNextToken), errors.Is(err, pump.ErrMalformedConfig), errors.As(err, new(*transport.AddressError)),
		errors.Is(err, &transport.DialError{Kind: transport.Unsupported}), errors.Is(err, &transport.DialError{Kind: transport.Denied}):
		return true
	case errors.As(err, &closed):
		return closed.Reason == pump.Displaced || closed.Reason == pump.Unbound || closed.Reason == pump.Exited
	}
	return false
}
