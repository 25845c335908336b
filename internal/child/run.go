package child

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"mknet/internal/job"
	"mknet/internal/job/exitstatus"
	"mknet/internal/job/shutdown"
	"mknet/internal/linux/netns"
	"mknet/internal/sandbox"
	"mknet/internal/text/quote"
	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// Machine boots a kernel: a *Launcher or a *Kerf.
type Machine interface {
	// Agent is the address at which the host reaches the child.
	Agent() Agent
	// Link is the kind of endpoint that the child needs.
	Link() Link
	// check looks for faults of a boot with such words on the kernel command line.
	check(cmdline string) (warnings []string, err error)
	// start boots with these words on the kernel command line. The channel is closed when the machine ends.
	start(ctx context.Context, cmdline string, ofEndpoint *netns.Namespace) (ended <-chan struct{}, err error)
	// result returns an exit status and a sentence for a machine that has ended by itself.
	result() (status int, text string)
	// stop ends the machine, also after a failed start. If poweringOff, it first waits a moment.
	stop(poweringOff bool) error
	// output waits until the user has the console of a stopped machine. If it is hidden, output returns its end.
	output(ctx context.Context) (lastWords string, err error)
}

// Config describes a child whose endpoint exists.
type Config struct {
	Endpoint endpoint.Endpoint // its container ID is the child's name
	Network  *netns.Namespace  // of the Endpoint
	Machine  Machine
	Reaper   *Reaper
	Client   *client.Client
	Socket   string // mknetd's
	Shim     string // path of mk-shim
	Job      *Job   // may be nil
	Signals  *Signals
	Shutdown *shutdown.Request // limits the wait for mknetd; may be nil

	BootTimeout time.Duration // for the first session, and for each outage of a Job; 0 is no limit
	Messages    io.Writer     // must not wait for a reader; see shutdown.Queue
	// HasMemoryFlag says that the user sets the child's memory by --memory, and not in a launcher.
	HasMemoryFlag bool
	// CleanupFailed is called beside the warning if the Machine has left something behind. It may be nil.
	CleanupFailed func(error)
	// UnseenConsole gets the end of a hidden console after a signal or CutPower, when no message shows it. It may be nil.
	UnseenConsole io.Writer
}

func (c Config) say(format string, args ...any) {
	text := quote.Line(fmt.Sprintf(format, args...))
	fmt.Fprintf(c.Messages, "mknetd: child %s %s\n", c.Endpoint.ContainerID, text)
}

// errRebooted ends a boot after which the child has booted again with the same command line.
var errRebooted = errors.New("the child has rebooted")

// Run boots the child, and returns when it has ended. The status is that of the child's command if
// the agent reports one, else that of a signal or of the Machine. If the host can reach an agent, the status
// is 0 only if that has ended in order. Call Run on a locked thread that outlives it, such as the main thread.
func Run(cfg Config) (status int, err error) {
	if err := FollowFront(); err != nil {
		return 0, err
	}
	for {
		status, err = runBoot(cfg.Signals.power, cfg)
		if !errors.Is(err, errRebooted) {
			return status, err
		}
		// Every process of the last boot could read the token on that command line.
		cfg.say("has rebooted with its used token, so it starts again with a new one")
	}
}

// runBoot ends with ctx, if the power is cut.
func runBoot(ctx context.Context, cfg Config) (int, error) {
	id, err := newIdentity(cfg.Endpoint, cfg.Machine.Agent(), cfg.Job != nil)
	if err != nil {
		return 0, err
	}
	defer id.tokenDir.Close()
	hasAgent := !cfg.Machine.Agent().absent
	if !hasAgent { // the command line now has the endpoint's settings
		if _, err := cfg.Machine.check(id.cmdline); err != nil {
			return 0, err
		}
	}
	cfg.Shutdown = cmp.Or(cfg.Shutdown, new(shutdown.Request))
	b := &boot{Config: cfg, id: id}
	if cfg.Job != nil {
		b.host = cfg.Job.Host
	} else {
		b.host = job.NewHost(job.Config{})
		defer b.host.Close()
	}
	if hasAgent {
		cfg.Signals.host.Store(b.host)
	}

	err = b.run(ctx)
	cfg.Signals.host.Store(nil)
	cut := context.Cause(ctx)
	stopErr := b.stopMachine()
	b.unbind(ctx)
	lastWords, outputErr := cfg.Machine.output(ctx)
	if errors.Is(outputErr, errConsoleCut) {
		cut = context.Cause(ctx)
		outputErr = nil
		b.result = nil
		b.exitStatus = nil
	}
	b.explainResult()
	if errors.Is(stopErr, sandbox.ErrReported) {
		return exitstatus.Failed, outputErr
	}
	if err := errors.Join(stopErr, outputErr); err != nil {
		return 0, err
	}
	return b.outcome(cut, err, lastWords)
}

// explainResult passes on what the agent has said of the command's end.
func (b *boot) explainResult() {
	if b.result == nil {
		return
	}
	if b.result.Cause != "" {
		b.say("has failed: %s", b.result.Cause)
	}
	b.sayMemoryKills(*b.result)
}

// unbind removes the binding that a killed shim has left. If that fails, the next BIND or DEL says why.
func (b *boot) unbind(ctx context.Context) {
	ctx, done := b.Shutdown.LimitCall(context.WithoutCancel(ctx))
	defer done()
	_ = b.Client.Unbind(ctx, b.Endpoint.Generation, api.UnbindRequest{Sandbox: b.id.sandbox})
}

// stopMachine stops the machine. A failed cleanup is only a warning. But a failed sandbox may have lost the job's
// files, so that error replaces the job's status. If no status has arrived, outcome knows more about the cause,
// unless the sandbox itself has crashed.
func (b *boot) stopMachine() error {
	err := b.Machine.stop(b.exitStatus != nil)
	switch {
	case err == nil:
	case errors.Is(err, sandbox.ErrReported), errors.Is(err, errSandboxKilled):
		if b.exitStatus != nil || b.result != nil {
			return err
		}
	case errors.Is(err, sandbox.ErrUnfinished):
		return err
	default:
		b.warnOfCleanup(err)
	}
	return nil
}

func (c Config) warnOfCleanup(err error) {
	text := quote.Joined(err.Error())
	fmt.Fprintf(c.Messages, "mknetd: warning: the cleanup of child %s has failed: %s\n", c.Endpoint.ContainerID, text)
	if c.CleanupFailed != nil {
		c.CleanupFailed(err)
	}
}

// outcome returns the status of a boot that is over. cut is nil unless the power was cut.
func (b *boot) outcome(cut, err error, lastWords string) (int, error) {
	if b.result != nil {
		return b.result.Status, nil
	}
	if b.exitStatus != nil && b.Job == nil { // the agent has run its command without a job
		return *b.exitStatus, nil
	}
	if why, ok := errors.AsType[cutError](cut); ok {
		b.say("%s, so its power was cut", why)
	}
	if stop := cmp.Or(b.Signals.Stop(), b.Shutdown.Signal()); stop != 0 {
		if b.UnseenConsole != nil && lastWords != "" {
			fmt.Fprintln(b.UnseenConsole, lastWords[1:])
		}
		return exitstatus.OfSignal(stop), nil
	}
	if errors.Is(err, job.ErrCutShort) { // the console cannot explain a fault of the host's streams
		return 0, err
	}
	lost, jobIsLost := errors.AsType[lostError](err)
	if err != nil && !jobIsLost {
		return 0, withLastWords(err, lastWords)
	}
	var status int
	text := string(lost)
	switch {
	case b.halted:
		text = "its launcher has stayed, and was stopped"
	case !jobIsLost && b.exitStatus == nil:
		status, text = b.Machine.result()
	}
	switch {
	case b.Machine.Agent().absent:
		b.say("has stopped: %s", text)
		return status, nil
	case !b.wasOnline:
		return 0, withLastWords(fmt.Errorf("%s, and the child was never online%s", text, bootHint), lastWords)
	case b.Job != nil:
		if errors.Is(err, errOffline) {
			b.say("was offline for %s, so its job was stopped. If it was only paused, add --boot-timeout 0", b.BootTimeout)
		} else {
			b.say("has crashed, or has shut down before the end of its job: %s", cmp.Or(text, "its output is not complete"))
		}
		if lastWords != "" {
			fmt.Fprintln(b.Messages, lastWords[1:])
		}
		b.sayMemoryPanic(lastWords)
		return exitstatus.Crashed, nil
	case b.shutDown:
		b.say("has shut down: %s", text)
		return status, nil
	}
	// QEMU, Firecracker and kerf report success also after a kernel panic.
	b.say("has crashed, or was powered off without a shutdown: %s", text)
	return cmp.Or(status, exitstatus.Crashed), nil
}

// lostError ends a boot after its job is lost. Unlike a command of an archive, a job does not run again.
type lostError string

// errOffline ends a job whose child was offline for Config.BootTimeout. The child may hang, or only be paused.
const errOffline lostError = "it was offline for too long"

func (e lostError) Error() string { return string(e) }

func withLastWords(err error, lastWords string) error { return fmt.Errorf("%w%s", err, lastWords) }
