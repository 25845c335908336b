package child

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"mknet/internal/job"
	"mknet/internal/link/offline"
	"mknet/internal/link/shimexit"
	"mknet/internal/text/quote"
	"mknet/shim/transport"
	"mknet/spec/api"
)

const (
	// shimPause is the time between the end of a shim and the start of the next one.
	shimPause = 500 * time.Millisecond
	// shimGrace is the time for a shim's UNBIND. It is short, because a power cut waits for it, and we repeat that call.
	shimGrace = 2 * time.Second
	// slowBoot is the time after which we tell the user what the shim waits for.
	slowBoot = 30 * time.Second
	// outageTime is how long a child is offline before we tell the user. A new session usually takes less.
	outageTime = 5 * time.Second
	// haltTime is how long the kernel of a child that has shut down may be silent. Firecracker on x86 cannot power off.
	haltTime = 5 * time.Second
	// drainTime lets a shim read the status that the agent has sent just before its machine ended.
	drainTime = time.Second
	// drainTimeOnline is that time while the shim still has its session. It lets the shim notice the end.
	drainTimeOnline = 10 * time.Second
)

const bootHint = "\n  -> read the launcher's output and the child's console. " +
	"If mk-agent or a module is missing, see mknetd child initrd --help"

var errDeleted = errors.New("the child has lost its endpoint to a DEL, so it was stopped")

// boot is one boot of the child, with its shims.
type boot struct {
	Config
	id           identity
	host         *job.Host // of the Job, or only for signals
	jobSocket    *os.File  // leads the shims to host
	machineEnded <-chan struct{}
	watching     sync.WaitGroup

	shim       *shim // nil between two shims
	online     bool
	wasOnline  bool
	saidOnline bool             // and has not said "offline" since
	saidFault  bool             // of the link, since the child was last online
	reason     string           // why the child is not online
	outage     <-chan time.Time // fires if the child stays offline
	silence    <-chan time.Time // fires if an offline child will not come back
	shutDown   bool             // the agent has ended its last session in order
	halted     bool             // and its kernel has stopped, but not its machine
	exitStatus *int             // of the child's command, as the shim reports it
	result     *job.Result      // of that command, behind all its output
}

// run starts the machine, and returns when the boot is over and the shim has ended.
func (b *boot) run(ctx context.Context) (err error) {
	b.machineEnded, err = b.Machine.start(ctx, b.id.cmdline, b.Network)
	if err != nil {
		return err
	}
	var unlink func()
	b.jobSocket, unlink, err = linkToShims(b.host)
	if err != nil {
		return err
	}
	defer unlink()
	defer b.stopShim()
	if b.Job != nil {
		defer b.Job.terminal.Close()
	}
	defer b.watching.Wait()
	ctx, stopWatching := context.WithCancel(ctx)
	defer stopWatching()
	err = b.supervise(ctx)
	select {
	case <-b.host.Done():
		return cmp.Or(b.takeResult(), err)
	default:
		return err
	}
}

// takeResult reads a host that is done. Without a Job its failure costs only the signals.
func (b *boot) takeResult() error {
	result, err := b.host.Result()
	if err == nil {
		b.result = &result
	}
	if b.Job == nil {
		return nil
	}
	return err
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
	listens := b.Machine.Agent().listens
	if listens != nil {
		nextShim = nil
		b.reason = "its mk-agent has not started"
	}
	if b.Machine.Agent().absent {
		b.say("has the address %s on its NIC", b.Endpoint.Address)
		nextShim = nil
		timeout = nil
		slow = nil
	}
	deleted := b.watchDeletion(ctx)
	done := b.host.Done()
	var events <-chan shimStatus
	var pauseChanged <-chan struct{}
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-b.machineEnded:
			b.drainShim(ctx)
			return nil
		case <-deleted:
			return errDeleted
		case <-listens:
			listens = nil
			nextShim = time.After(0)
		case <-nextShim:
			started, err := startShim(b.Config, b.id, b.jobSocket)
			if err != nil {
				return err
			}
			b.shim = started
			events = started.events
			pauseChanged = started.pauseChanged
		case <-pauseChanged:
			b.updateTerminal()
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
		case <-done:
			done = nil
			if err := b.takeResult(); err != nil {
				return err
			}
		case <-b.outage:
			b.sayOffline()
		case <-b.silence:
			b.halted = b.shutDown
			if !b.halted {
				return errOffline
			}
			return nil
		case <-slow:
			if !b.wasOnline && (b.Job == nil || term.IsTerminal(unix.Stderr)) { // a program may read the job's errors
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
	b.watchSilence(status)
	b.updateTerminal()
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

// updateTerminal tells the terminal whether keys reach the job. A paused shim carries none, and cannot report that.
func (b *boot) updateTerminal() {
	if b.Job != nil {
		b.Job.terminal.SetOnline(b.online && b.shim != nil && !b.shim.paused.Load())
	}
}

// watchSilence limits the wait for an offline child. If only its agent has stopped, its kernel refuses the shim's
// dials. It may then write its disks for minutes, or start the agent again.
func (b *boot) watchSilence(status shimStatus) {
	kernelIsSilent := status.Dial != "" && status.Dial != transport.Refused
	switch {
	case b.shutDown && kernelIsSilent:
		b.silence = time.After(haltTime)
	case b.online || b.Job == nil || !b.wasOnline || b.BootTimeout == 0:
		b.silence = nil
	case b.silence == nil:
		b.silence = time.After(b.BootTimeout)
	}
}

func (b *boot) markOnline() {
	if !b.saidOnline && (b.Job == nil || b.wasOnline) { // a local command does not say that it starts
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
	b.handleEvent(shimStatus{})
	why := quote.Line(cmp.Or(ended.exitMessage, fmt.Sprint("status ", ended.status)))
	switch ended.status {
	case shimexit.CommandEnded:
		return false, nil
	case shimexit.SandboxGeneration:
		if b.wasOnline && b.Job != nil {
			return false, lostError("it has rebooted")
		}
		if b.wasOnline {
			return false, errRebooted
		}
		return false, fmt.Errorf("a child of another boot answers at %s: %s", b.Machine.Agent(), why)
	case shimexit.Sandbox, shimexit.EndpointGeneration:
		return false, fmt.Errorf("another child answers at %s: %s", b.Machine.Agent(), why)
	case shimexit.Usage, shimexit.Authentication, shimexit.Version, shimexit.Unsupported, shimexit.Token:
		return false, fmt.Errorf("mk-shim: %s", why)
	}
	// After a DEL, a shim ends by itself or is killed.
	ep, err := b.Client.GetEndpoint(ctx, b.Endpoint.Generation)
	if api.CodeOf(err) == api.NotFound || ep.DeleteRequested != nil {
		return false, errDeleted
	}
	if ended.status == shimexit.Stale || ended.status == shimexit.Gone {
		return false, fmt.Errorf("the child has lost its endpoint, so it was stopped: %s", why)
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
		b.shim.stop(shimGrace)
	}()
	for status := range b.shim.events {
		b.handleEvent(status)
	}
	<-stopped
	b.shim = nil
}
