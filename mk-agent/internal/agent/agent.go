// Package agent serves the confirmed sessions of mk-agent: it configures
// the device and the resolver, then carries packets and repairs the link. Devices outlive
// sessions, so that a child keeps its address while its shim restarts.
package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"time"

	"mknet/internal/link/idle"
	"mknet/mk-agent/internal/link"
	"mknet/mk-agent/internal/priority"
	data "mknet/shim/pump"
	"mknet/shim/session"
	"mknet/shim/transport"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

// primaryLink is the attachment that configures the resolver.
const primaryLink = endpoint.ChildLink + "0"

// Agent implements session.Handler. Make it with New and Close it when the
// server has ended.
type Agent struct {
	// TakesJobs lets only the first link close Plain, because a job comes on no other. Set it before the first session.
	TakesJobs bool
	// HasNIC makes the child's NIC the first link, in place of a TUN. Set it before the first session.
	HasNIC bool

	setDNS      func(endpoint.DNS)
	multikernel bool
	log         *slog.Logger

	online chan struct{}   // closed at the first session
	plain  chan struct{}   // closed at the first session without the frames of a job
	exited context.Context // its cause has the exit status of the command
	exit   context.CancelCauseFunc

	closePlain sync.Once

	mu       sync.Mutex
	links    map[string]*attachment
	gateway  netip.Addr // of the first session
	lastEnd  time.Time  // of a session
	exitSent bool       // a shim has got the exit status
}

// attachment is one device with its counters since the start of the agent.
type attachment struct {
	dev      *link.Device // nil until configured, and after a queue failed
	counters *data.Counters
	applied  settings // zero until dev is configured
	running  bool     // a session carries packets
	conflict conflict // only the link's one session uses it
}

// settings is the part of a LinkConfig that goes into the kernel.
type settings struct {
	address, address6 netip.Prefix
	gateway, gateway6 netip.Addr
	mtuBytes          int
}

func settingsOf(cfg pump.LinkConfig) settings {
	return settings{cfg.Address, cfg.Address6, cfg.Gateway, cfg.Gateway6, cfg.MTUBytes}
}

// New returns an Agent. It calls setDNS at each handshake of the first attachment. multikernel is
// true if sessions use that transport.
func New(setDNS func(endpoint.DNS), multikernel bool, log *slog.Logger) *Agent {
	a := &Agent{
		setDNS: setDNS, multikernel: multikernel, log: log, links: map[string]*attachment{},
		online: make(chan struct{}), plain: make(chan struct{}),
	}
	a.exited, a.exit = context.WithCancelCause(context.Background())
	return a
}

// Online is closed when the first session carries packets.
func (a *Agent) Online() <-chan struct{} { return a.online }

// Plain is closed when a session carries only packets. Its host will not ask for the start of a command.
func (a *Agent) Plain() <-chan struct{} { return a.plain }

// Gateway returns the gateway of the first session.
func (a *Agent) Gateway() netip.Addr {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.gateway
}

// Configure is part of session.Handler.
func (a *Agent) Configure(_ context.Context, cfg pump.LinkConfig) (pump.Ack, error) {
	if a.multikernel && !cfg.Sealed {
		return pump.Ack{}, errors.New("the multikernel transport can lose messages, so the session must be sealed: run mk-shim with --sealed")
	}
	return a.configure(cfg)
}

func (a *Agent) configure(cfg pump.LinkConfig) (pump.Ack, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	at := a.links[cfg.Link]
	if at == nil {
		at = &attachment{counters: new(data.Counters)}
		a.links[cfg.Link] = at
	}
	result, err := a.configureLocked(at, cfg)
	onlyForStatus := a.exited.Err() != nil && at.dev != nil // a broken link must not keep it from the host
	if err != nil && !onlyForStatus {
		return pump.Ack{}, err
	}
	noIPv6 := ""
	if result.NoIPv6 != nil {
		noIPv6 = pump.Printable(result.NoIPv6.Error())
		a.log.Warn("the link has only IPv4", "link", cfg.Link, "err", result.NoIPv6)
	}
	if len(result.Changes) > 0 {
		a.log.Info("link configured", "link", at.dev.Name, "changes", strings.Join(result.Changes, "; "))
	}
	if cfg.Link == primaryLink {
		a.setDNS(cfg.DNS)
	}
	return pump.Ack{
		VnetHdr:  at.dev.Queue.VnetHeader(),
		Offloads: at.dev.Offloads,
		Lanes:    1,
		Windows:  []pump.Window{transport.Window(a.multikernel)},
		NoIPv6:   noIPv6,
	}, nil
}

// configureLocked only repairs a link whose settings are the same as before, so that a new session
// or a new agent does not cost the child its own addresses or its VPN.
func (a *Agent) configureLocked(at *attachment, cfg pump.LinkConfig) (link.Repairs, error) {
	if err := at.conflict.refusal(time.Now()); err != nil {
		return link.Repairs{}, err
	}
	if at.dev != nil && !at.dev.Exists() {
		a.log.Warn("the device is gone, opening it again", "link", cfg.Link)
		a.dropLocked(at)
	}
	if at.dev == nil {
		dev, err := a.open(cfg.Link)
		if err != nil {
			return link.Repairs{}, err
		}
		at.dev = dev
		if dev.HasAddresses(cfg) {
			at.applied = settingsOf(cfg)
		}
	}
	if at.applied == settingsOf(cfg) {
		result, err := at.dev.Repair(cfg)
		if err == nil && result.NoIPv6 != nil {
			_, result.NoIPv6 = at.dev.Configure6(cfg) // it names the cause, and removes the address
		}
		return result, err
	}
	at.applied = settings{}
	changes, err := at.dev.Configure(cfg)
	if err != nil {
		return link.Repairs{}, err
	}
	at.applied = settingsOf(cfg)
	more, noIPv6 := at.dev.Configure6(cfg)
	return link.Repairs{Changes: append(changes, more...), NoIPv6: noIPv6}, nil
}

func (a *Agent) open(name string) (*link.Device, error) {
	if a.HasNIC && name == primaryLink {
		return link.OpenNIC()
	}
	return link.Open(name, a.log)
}

func (a *Agent) dropLocked(at *attachment) {
	if err := at.dev.Close(); err != nil {
		a.log.Warn("close device", "link", at.dev.Name, "err", err)
	}
	at.dev = nil
	at.applied = settings{}
}

// Run is part of session.Handler.
func (a *Agent) Run(ctx context.Context, s *session.Session) error {
	at, dev := a.begin(s.Config, s.Version < pump.VersionJob)
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(a.exited, func() { cancel(context.Cause(a.exited)) })
	defer stop()
	var repairs sync.WaitGroup
	repairs.Go(func() { cancel(a.keepLink(ctx, at, dev, inForce(s.Config, s.Ack))) })
	s.Idle = idle.NewLink(idle.AgentRest)
	s.Idle.Busy = priority.Raise
	err := s.Carry(ctx, dev.Queue, transport.MessageBytes(a.multikernel), at.counters)
	cancel(nil)
	repairs.Wait()
	a.end(at, err)
	return err
}

// inForce returns cfg without an IPv6 address that the child could not set.
func inForce(cfg pump.LinkConfig, ack pump.Ack) pump.LinkConfig {
	if ack.NoIPv6 != "" {
		cfg.Address6 = netip.Prefix{}
	}
	return cfg
}

// begin marks a configured link as running. isPlain says that no job can come over it.
func (a *Agent) begin(cfg pump.LinkConfig, isPlain bool) (*attachment, *link.Device) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !a.gateway.IsValid() {
		a.gateway = cfg.Gateway
		close(a.online)
	}
	if isPlain && (cfg.Link == primaryLink || !a.TakesJobs) {
		a.closePlain.Do(func() { close(a.plain) })
	}
	at := a.links[cfg.Link]
	at.running = true
	return at, at.dev
}

func (a *Agent) end(at *attachment, cause error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	at.running = false
	a.lastEnd = time.Now()
	if errors.As(cause, new(*data.QueueError)) {
		// The loss of one queue renumbers the others, so close all. The next session opens
		// them again.
		a.dropLocked(at)
	}
	if a.exited.Err() != nil && errors.Is(cause, context.Cause(a.exited)) {
		a.exitSent = true
	}
}

// Dump logs the counters of every link.
func (a *Agent) Dump() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for name, at := range a.links {
		a.log.Info("counters", "link", name, "goroutines", runtime.NumGoroutine(), "counters", fmt.Sprintf("%+v", at.counters.Snapshot()))
	}
}

// Close closes the devices' queues; the devices stay.
func (a *Agent) Close() error {
	a.mu.Lock()
	defer a.mu.Unlock()
	var errs []error
	for _, at := range a.links {
		if at.dev != nil {
			errs = append(errs, at.dev.Close())
			at.dev = nil
		}
	}
	return errors.Join(errs...)
}
