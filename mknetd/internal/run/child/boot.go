package child

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"mknet/internal/offline"
	"mknet/mknetd/internal/quote"
	"mknet/spec/api"
)

const (
	// shimPause is the time between the end of a shim and the start of the next one.
	shimPause = 500 * time.Millisecond
	// slowBoot is the time after which we tell the user what the shim waits for.
	slowBoot = 30 * time.Second
	// outageTime is how long a child is offline before we tell the user. A new session usually takes less.
	outageTime = 5 * time.Second
	// drainTime lets a shim read the status that the agent has sent just before its machine ended.
	drainTime = time.Second
	// drainTimeOnline is that time while the shim still has its session. It exceeds the shim's keepalive.
	drainTimeOnline = 10 * time.Second
)

const bootHint = "\n  -> read the launcher's output and the child's console. " +
	"If mk-agent or a module is missing, see mknetd child initrd --help"

// boot is one boot of the child, with its shims.
type boot struct {
	Config
	id           identity
	machineEnded <-chan struct{}

	shim       *shim // nil between two shims
	online     bool
	wasOnline  bool
	saidOnline bool             // and has not said "offline" since
	saidFault  bool             // of the link, since the child was last online
	reason     string           // why the child is not online
	outage     <-chan time.Time // fires if the child stays offline
	shutDown   bool             // the agent has ended its last session in order
	exitStatus *int             // of the child's command
}

// run starts the machine, and returns when the boot is over.
func (b *boot) run(ctx context.Context) (err error) {
	b.machineEnded, err = b.Machine.start(ctx, b.id.cmdline)
	if err != nil {
		return err
	}
	return b.supervise(ctx)
}

// supervise keeps a shim running until the boot is over. It returns nil if the child's command or
// its machine has ended, or ctx.
func (b *boot) supervise(ctx context.Context) error {
	var timeout <-chan time.Time
	if b.BootTimeout > 0 {
		timeout = time.After(b.BootTimeout)
	}
	slow := time.After(slowBoot)
	nextShim := time.After(0)
	var events <-chan shimStatus
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-b.machineEnded:
			b.drainShim(ctx)
			return nil
		case <-nextShim:
			started, err := startShim(b.Config, b.id)
			if err != nil {
				return err
			}
			b.shim = started
			events = started.events
		case status, open := <-events:
			if open {
				b.handleEvent(status)
				continue
			}
			again, err := b.shimEnded(ctx)
			if !again {
				return err
			}
			events = nil
			nextShim = time.After(shimPause)
		case <-b.outage:
			b.sayOffline()
		case <-slow:
			if !b.wasOnline {
				b.say("is not online yet: %s", b.reason)
			}
		case <-timeout:
			if !b.wasOnline {
				return fmt.Errorf("the child is not online after %s (--boot-timeout): %s%s",
					b.BootTimeout, quote.Line(b.reason), bootHint)
			}
		}
	}
}

// handleEvent takes an event of the shim, and tells the user of the changes that matter.
func (b *boot) handleEvent(status shimStatus) {
	b.online = status.connected()
	b.reason = cmp.Or(status.Offline.Text, status.LastError, b.reason)
	if status.ExitStatus != nil {
		b.exitStatus = status.ExitStatus
	}
	if status.Offline.Cause == offline.Stopped {
		b.shutDown = true
	}
	switch {
	case b.online:
		b.markOnline()
	case status.Offline.Cause == offline.Link && !b.saidFault:
		b.saidFault = true
		b.sayOffline()
	case b.saidOnline && b.outage == nil:
		b.outage = time.After(outageTime)
	}
}

func (b *boot) markOnline() {
	if !b.saidOnline {
		b.say("is online with the address %s", b.Endpoint.Address)
	}
	b.wasOnline = true
	b.saidOnline = true
	b.saidFault = false
	b.shutDown = false
	b.outage = nil
}

func (b *boot) sayOffline() {
	b.say("is offline: %s", b.reason)
	b.saidOnline = false
	b.outage = nil
}

// shimEnded follows the table of exit codes in spec/runtime.md. again is true if another shim helps.
func (b *boot) shimEnded(ctx context.Context) (again bool, err error) {
	ended := b.shim
	b.shim = nil
	b.online = false
	why := quote.Line(cmp.Or(ended.exitMessage, fmt.Sprint("status ", ended.status)))
	switch ended.status {
	case shimExited:
		return false, nil
	case shimRebooted:
		if b.wasOnline {
			return false, errRebooted
		}
		return false, fmt.Errorf("a child of another boot answers at %s: %s", b.Machine.Agent(), why)
	case shimSandbox, shimEndpointGeneration:
		return false, fmt.Errorf("another child answers at %s: %s", b.Machine.Agent(), why)
	case shimStale, shimGone:
		return false, fmt.Errorf("the child has lost its endpoint, so it was stopped: %s", why)
	case shimUsage, shimAuthentication, shimVersion, shimUnsupported, shimToken:
		return false, fmt.Errorf("mk-shim: %s", why)
	}
	// mknetd kills the shim of an endpoint that an operator has deleted.
	ep, err := b.Client.GetEndpoint(ctx, b.Endpoint.Generation)
	if api.CodeOf(err) == api.NotFound || ep.DeleteRequested != nil {
		return false, errors.New("the child has lost its endpoint to a DEL, so it was stopped")
	}
	if why != b.reason { // a shim that fails again and again is told once
		b.say("gets a new mk-shim, because the last one has ended: %s", why)
	}
	b.reason = why
	return true, nil
}

// drainShim gives the shim time to end by itself, after the machine has ended.
func (b *boot) drainShim(ctx context.Context) {
	for b.shim != nil {
		limit := drainTime
		if b.online {
			limit = drainTimeOnline
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(limit):
			return
		case status, open := <-b.shim.events:
			if !open {
				b.shim = nil
				return
			}
			b.handleEvent(status)
			if !b.online {
				return
			}
		}
	}
}

// stopShim returns when the shim has ended, and has said all.
func (b *boot) stopShim() {
	if b.shim == nil {
		return
	}
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		b.shim.stop()
	}()
	for status := range b.shim.events {
		b.handleEvent(status)
	}
	<-stopped
	b.shim = nil
}
