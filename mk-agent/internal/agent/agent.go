// Package agent serves the confirmed sessions of mk-agent: it configures
// the device and the resolver, then carries packets. Devices outlive sessions, so
// that a child keeps its address while its shim restarts.
package agent

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"sync"

	"mknet/mk-agent/internal/link"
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
	resolvConf  string // empty: leave it alone
	multikernel bool
	log         *slog.Logger

	mu    sync.Mutex
	links map[string]*attachment
}

// attachment is one device with its counters since the start of the agent.
type attachment struct {
	dev      *link.Device // nil until configured, and after a queue failed
	counters *data.Counters
}

// New returns an Agent. It leaves the resolver alone if resolvConf is empty. multikernel is
// true if sessions use that transport.
func New(resolvConf string, multikernel bool, log *slog.Logger) *Agent {
	return &Agent{resolvConf: resolvConf, multikernel: multikernel, log: log, links: map[string]*attachment{}}
}

// Configure is part of session.Handler.
func (a *Agent) Configure(_ context.Context, cfg pump.LinkConfig) (pump.Ack, error) {
	if a.multikernel && !cfg.Sealed {
		return pump.Ack{}, errors.New("the multikernel transport can lose messages, so the session must be sealed: run mk-shim with --sealed")
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	at := a.links[cfg.Link]
	if at == nil {
		at = &attachment{counters: new(data.Counters)}
		a.links[cfg.Link] = at
	}
	changes, err := a.configureLocked(at, cfg)
	if err != nil {
		return pump.Ack{}, err
	}
	more, err := at.dev.Configure6(cfg)
	changes = append(changes, more...)
	noIPv6 := ""
	if err != nil {
		noIPv6 = pump.Printable(err.Error())
		a.log.Warn("the link has only IPv4", "link", cfg.Link, "err", err)
	}
	if a.resolvConf != "" && cfg.Link == primaryLink {
		changed, err := link.EnsureResolvConf(a.resolvConf, cfg.DNS)
		if err != nil { // the child gets DNS servers unasked, so a read-only /etc must not cost it the network
			a.log.Warn("the DNS servers were not written: give --resolv-conf a writable path, or none", "servers", cfg.DNS.Nameservers, "err", err)
		}
		if changed {
			changes = append(changes, "resolver in "+a.resolvConf)
		}
	}
	if len(changes) > 0 {
		a.log.Info("link configured", "link", cfg.Link, "changes", strings.Join(changes, "; "))
	}
	lanes := transport.Lanes(min(cfg.Lanes, len(at.dev.Queues)), a.multikernel)
	return pump.Ack{VnetHdr: at.dev.Queues[0].VnetHeader(), Offloads: at.dev.Offloads, Lanes: lanes, Windows: transport.Windows(lanes, a.multikernel), NoIPv6: noIPv6}, nil
}

// configureLocked opens the device if it is not open, and again if it was removed.
func (a *Agent) configureLocked(at *attachment, cfg pump.LinkConfig) ([]string, error) {
	if at.dev != nil {
		changes, err := at.dev.Configure(cfg)
		if err == nil {
			return changes, nil
		}
		a.log.Warn("device opened again", "link", cfg.Link, "err", err)
		a.dropLocked(at)
	}
	dev, err := link.Open(cfg.Link, transport.Lanes(pump.MaxLanes, a.multikernel), a.log)
	if err != nil {
		return nil, err
	}
	at.dev = dev
	return dev.Configure(cfg)
}

func (a *Agent) dropLocked(at *attachment) {
	if err := at.dev.Close(); err != nil {
		a.log.Warn("close device", "link", at.dev.Name, "err", err)
	}
	at.dev = nil
}

// Run is part of session.Handler.
func (a *Agent) Run(ctx context.Context, s *session.Session) error {
	a.mu.Lock()
	at := a.links[s.Config.Link]
	queues := at.dev.Queues
	a.mu.Unlock()
	err := s.Carry(ctx, queues, transport.MessageBytes(a.multikernel), at.counters)
	if errors.As(err, new(*data.QueueError)) {
		// The loss of one queue renumbers the others, so close all. The next session opens
		// them again.
		a.mu.Lock()
		a.dropLocked(at)
		a.mu.Unlock()
	}
	return err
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
