package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/child/childboot"
	"mknet/internal/linux/sdnotify"
	"mknet/internal/wakeup"
	"mknet/mk-agent/internal/cmdline"
	"mknet/mk-agent/internal/command"
	"mknet/mk-agent/internal/jobserver"
	"mknet/mk-agent/internal/machine"
	"mknet/mk-agent/internal/mounts"
)

const (
	// reportPatience is how long the exit status waits for a shim. The shim of a multikernel child
	// dials every 10 seconds at its slowest.
	reportPatience = 12 * time.Second
	// stopPatience is how long a shim may be away if a signal has told the agent to stop. That is
	// enough for a shim that only reconnects.
	stopPatience = time.Second
)

// crashSignals end a Go program also if kill(2) has sent them. The kernel would keep them from an
// init without handlers.
var crashSignals = []os.Signal{
	unix.SIGILL, unix.SIGTRAP, unix.SIGABRT, unix.SIGBUS, unix.SIGFPE, unix.SIGSEGV, unix.SIGSTKFLT, unix.SIGSYS,
}

// run is the life of the agent:
//
//  1. Prepare the machine: mounts, modules, console.
//  2. Serve shims, until the end.
//  3. Start the command or the host's job (start.go), and wait for its end.
//  4. Clean up after it, and report its status.
func run(o options) (status int, err error) {
	log, err := o.check()
	if err != nil {
		return 0, &coded{exitUsage, err}
	}
	if text, err := os.ReadFile(o.cmdline); err == nil && o.identity == "" {
		o.line = cmdline.Parse(string(text))
		o.jobs = o.jobs || allowsJobs(o.line)
	}
	r := &runner{options: o, log: log, signals: make(chan os.Signal, len(command.Passed)), served: make(chan error, 1)}
	signal.Notify(r.signals, unix.SIGTERM, unix.SIGINT, unix.SIGUSR1)
	stopAsked, release := signal.NotifyContext(context.Background(), unix.SIGTERM, unix.SIGINT)
	defer release()
	r.stopAsked = stopAsked
	discard(unix.SIGPIPE) // the reader of our log may end
	if machine.Role() != mounts.Ordinary {
		discard(crashSignals...)
	}
	if len(o.command) > 0 || o.jobs || machine.Role() != mounts.Ordinary {
		// Go would end PID 1 at some of these signals.
		signal.Notify(r.signals, slices.DeleteFunc(slices.Clone(command.Passed), signal.Ignored)...)
		warn(log, mounts.Kernel(machine.Role()))
		warn(log, mounts.Scratch(machine.Role()))
		warn(log, machine.Prepare())
		r.supervisor, err = command.NewSupervisor()
		if err != nil {
			return 0, &coded{exitFailed, err}
		}
	}
	machine.LoadModules(childboot.Modules, log)
	machine.OpenConsole()
	r.network, err = newNetwork(o, log)
	if err != nil {
		return 0, err
	}

	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go func() {
		r.served <- r.network.serve(ctx)
		close(r.served)
	}()
	status, ended, err := r.wait()
	var answering sync.WaitGroup
	defer answering.Wait()
	answering.Go(func() { r.answerLateCalls(ctx) })
	r.cleanUp()
	if ended {
		status = r.report(status)
	}
	stop()
	if ended { // the command's status counts more than an error at the end
		warn(log, <-r.served)
		return status, nil
	}
	return status, errors.Join(err, <-r.served)
}

// discard makes signals harmless. Unlike signal.Ignore, it leaves them as they are for the command.
func discard(signals ...os.Signal) { signal.Notify(make(chan os.Signal, 1), signals...) }

// check checks the flags, and returns the log.
func (o options) check() (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(o.logLevel)); err != nil {
		return nil, fmt.Errorf("--log-level %q: must be debug, info, warn or error", o.logLevel)
	}
	if o.bootWait < 0 {
		return nil, fmt.Errorf("--boot-wait %s: must not be negative", o.bootWait)
	}
	if len(o.allowCIDs) > 0 && uint64(slices.Max(o.allowCIDs)) > math.MaxUint32 {
		return nil, fmt.Errorf("--allow-cid %d: must be at most %d", slices.Max(o.allowCIDs), uint32(math.MaxUint32))
	}
	return newLog(level), nil
}

func newLog(level slog.Level) *slog.Logger {
	return slog.New(slog.NewTextHandler(stderr, &slog.HandlerOptions{Level: level}))
}

// warn logs the error of a step that the agent can do without.
func warn(log *slog.Logger, err error) {
	if err != nil {
		log.Warn("going on after an error", "err", err)
	}
}

// runner has the parts of a running agent.
type runner struct {
	options
	log        *slog.Logger
	network    *network
	supervisor *command.Supervisor // nil for an ordinary process without a command
	signals    chan os.Signal
	stopAsked  context.Context // ends at the first SIGTERM or SIGINT
	served     chan error      // gets the result of the network, and is then closed

	started bool  // a command or job has run, or has failed to
	isJob   bool  // it came from the host
	cause   error // why it has not run, or has lost data; the host gets this

	tmp       *mounts.Memory // nil unless the job's /tmp is in memory
	lostFiles error          // see saveFiles
}

// wait handles events until the agent must end. ended is true if the command has a status.
func (r *runner) wait() (status int, ended bool, err error) {
	online := r.network.agent.Online()
	plain := r.network.agent.Plain()
	var exits chan os.Signal
	if r.supervisor != nil {
		exits = r.supervisor.Exits
	}
	for {
		select {
		case err := <-r.served:
			return 0, false, err
		case <-online:
			online = nil
			machine.OpenConsole() // a virtio console appears some time after its module
			warn(r.log, r.notifyReady())
		case <-plain:
			plain = nil
			r.cause = r.startOwn()
		case call := <-r.network.jobs.Calls:
			call.Answer(r.answer(call))
		case <-exits:
			if status, ended := r.supervisor.Reap(); ended {
				return status, true, nil
			}
		case sig := <-r.signals:
			if status, stop := r.handle(sig.(syscall.Signal)); stop {
				// The command has not started. A host that has seen the child online must not report success.
				wasOnline := r.network.agent.Gateway().IsValid()
				return status, wasOnline && len(r.command) > 0, nil
			}
		}
		if r.cause != nil {
			r.log.Error("the command cannot start", "err", r.cause)
			return statusOf(r.cause), true, nil
		}
	}
}

// handle reports whether sig ends the agent, and with which status.
func (r *runner) handle(sig syscall.Signal) (status int, stop bool) {
	if sig == unix.SIGUSR1 {
		r.network.agent.Dump()
	}
	ends := sig == unix.SIGTERM || sig == unix.SIGINT
	switch {
	case len(r.command) == 0 && !r.isJob:
		return 0, ends
	case r.supervisor.Running():
		r.supervisor.Signal(sig)
		return 0, false
	}
	hangsUp := machine.Role() == mounts.Ordinary && (sig == unix.SIGHUP || sig == unix.SIGQUIT)
	return command.SignalStatus(sig), ends || hangsUp
}

// cleanUp ends the command's processes, and lets the network deliver their last data.
func (r *runner) cleanUp() {
	if r.supervisor == nil {
		return
	}
	r.supervisor.EndLeftovers()
	r.lostFiles = r.saveFiles() // before each wait for a peer, which a power cut may end
	r.network.jobs.Release()
	if !r.network.agent.Gateway().IsValid() {
		return // it was never online
	}
	if lost := command.DrainTCP(r.abandoned); lost > 0 {
		r.log.Warn("peers have not taken the last data", "bytes", lost)
	}
}

// report tells the host the command's status, and returns it. The host may stop the machine at once.
func (r *runner) report(status int) int {
	r.log.Info("command ended", "status", status)
	if r.lostFiles != nil {
		r.log.Error("files are not complete", "err", r.lostFiles)
		status = cmp.Or(status, statusFailed)
		r.cause = cmp.Or(r.cause, r.lostFiles)
	}
	complete := machine.Flush()
	if !complete && !r.isJob && machine.Role() == mounts.MachineInit { // the rest ends with the power
		status = cmp.Or(status, statusFailed)
		r.cause = cmp.Or(r.cause, errConsoleStalled)
	}
	if r.network.alone != nil {
		return status
	}
	warn(r.log, r.awaitHost(status))
	ctx, cancel := context.WithTimeout(context.Background(), reportPatience)
	defer cancel()
	if !r.network.agent.ReportExit(ctx, status, r.abandoned) {
		r.log.Warn("no shim has got the exit status", "stopped", ctx.Err() == nil)
	}
	return status
}

var errConsoleStalled = errors.New("the command's last output is lost, because its console has no reader")

// awaitHost waits until the host has the status. For a job that has no limit, because its reader may pause for hours.
func (r *runner) awaitHost(status int) error {
	ctx, cancel := context.WithCancel(context.Background())
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(func() {
		defer cancel()
		for began := time.Now(); wakeup.Sleep(ctx, stopPatience); {
			if r.abandoned() || (!r.isJob && time.Since(began) > reportPatience) {
				return
			}
		}
	})
	return r.network.jobs.End(ctx, jobserver.Ending{
		Status:      status,
		Cause:       r.cause,
		MemoryKills: machine.MemoryKills(),
		MemoryBytes: machine.MemoryBytes(),
	})
}

// abandoned reports whether the runtime has ended the shim and told the agent to stop.
func (r *runner) abandoned() bool {
	return r.stopAsked.Err() != nil && r.network.agent.Idle() > stopPatience
}

// notifyReady tells the process that has started the agent that the network is up: our own PID 1,
// or systemd (sd_notify(3)).
func (r *runner) notifyReady() error {
	if r.besideInit {
		ready := os.NewFile(readyDescriptor, "pipe to init")
		_, err := ready.WriteString("\n")
		return errors.Join(err, ready.Close())
	}
	return sdnotify.Send("READY=1")
}
