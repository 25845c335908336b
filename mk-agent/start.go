package main

import (
	"cmp"
	"context"
	"errors"
	"os"
	"syscall"

	"mknet/internal/child/childboot"
	"mknet/internal/job"
	"mknet/internal/job/workload"
	"mknet/mk-agent/internal/cmdline"
	"mknet/mk-agent/internal/command"
	"mknet/mk-agent/internal/jobserver"
	"mknet/mk-agent/internal/machine"
	"mknet/mk-agent/internal/mounts"
)

const (
	jobsFlag = "jobs"
	// bootErrorFlag has the reason why init must start nothing. The agent goes online only to tell the host.
	bootErrorFlag = "boot-error"
	// statusFailed is that of `mknetd child run` for a fault of mknet itself.
	statusFailed = 125
)

var (
	errNoJobs = errors.New("the child's mk-agent takes no job: make its archive with `child initrd --jobs`, put " +
		childboot.KeyJobs + "=1 on its kernel command line, or start it with --jobs")
	errStarted = errors.New("the child has run a command already, and takes only one for each boot")
	errIdle    = errors.New("the child has no command and waits for a job: send one, as with `child run --exec`")
)

// statusOf returns the exit status of a command that has not started.
func statusOf(cause error) int {
	if failed, ok := errors.AsType[*command.StartError](cause); ok {
		return failed.Status
	}
	return statusFailed
}

// answer serves a request of the host. An error refuses it, and changes nothing. A start that fails sets r.cause.
func (r *runner) answer(call jobserver.Call) error {
	if call.Kind == job.Signal {
		if r.supervisor == nil {
			return errors.ErrUnsupported
		}
		return r.supervisor.SignalFromHost(syscall.Signal(call.Signal))
	}
	warn(r.log, machine.SetClock(call.Time))
	switch {
	case call.Command == nil || r.bootError != "":
		r.cause = r.startOwn()
	case !r.jobs:
		return errNoJobs
	case r.started:
		return errStarted
	default:
		r.started = true
		r.isJob = true
		warn(r.log, machine.SetHostname(call.Command.Hostname))
		call.Command.User = cmp.Or(call.Command.User, r.defaultUser())
		r.cause = r.mountFiles(call.Command)
		if r.cause == nil {
			r.cause = r.network.jobs.Launch(call, r.network.agent.Gateway(), r.startProcess)
		}
	}
	return nil
}

// startOwn starts the agent's own command on the console, if there is one.
func (r *runner) startOwn() error {
	switch {
	case r.bootError != "":
		return errors.New(r.bootError)
	case r.started:
		return nil
	case len(r.command) == 0 && r.jobs && machine.Role() == mounts.MachineInit:
		return errIdle
	case len(r.command) == 0:
		return nil
	}
	r.started = true
	machine.OpenConsole()
	foreground := machine.Role() != mounts.Ordinary && machine.TakeTerminal()
	p := command.Process{
		Args:  r.command,
		Env:   os.Environ(),
		Files: [3]*os.File{os.Stdin, os.Stdout, os.Stderr},
		Sys:   &syscall.SysProcAttr{Foreground: foreground},
	}
	if user := r.defaultUser(); user != "" {
		if err := p.RunAs(user); err != nil {
			return err
		}
	}
	if p.Sys.Credential != nil && machine.Role() == mounts.MachineInit { // so that it can open /dev/stderr
		warn(r.log, os.Stdout.Chown(int(p.Sys.Credential.Uid), -1))
	}
	return r.startProcess(p)
}

// defaultUser returns the user of the agent's command, and of a job that names none. "" is the agent's own.
func (r *runner) defaultUser() string {
	text, _ := os.ReadFile(r.cmdline) // with --identity, there may be none
	user := cmdline.Parse(string(text)).Value(childboot.KeyUser)
	if user == "" && onMultikernel(r.line, r.network.address) {
		return childboot.MultikernelUser
	}
	return user
}

func (r *runner) startProcess(p command.Process) error {
	p.Env = p.Env.With(childboot.GatewayVariable, r.network.agent.Gateway().String())
	user := p.Sys.Credential
	p.NoNewPrivileges = user != nil && user.Uid != 0 && onMultikernel(r.line, r.network.address)
	if user != nil && (machine.Role() == mounts.MachineInit || p.NoNewPrivileges) {
		workload.AllowWithoutCapabilities(user.Gid)
	}
	if user != nil && machine.Role() == mounts.MachineInit && p.Dir != "" {
		// The job inherits its directory, as a local command does, so its user need not be able to enter it.
		if err := os.Chdir(p.Dir); err != nil {
			return err
		}
		defer func() { warn(r.log, os.Chdir("/")) }()
		p.Dir = ""
	}
	return r.supervisor.Start(p)
}

// answerLateCalls answers the host after the command's end, until ctx ends.
func (r *runner) answerLateCalls(ctx context.Context) {
	for {
		select {
		case call := <-r.network.jobs.Calls:
			if call.Command != nil {
				call.Answer(errStarted)
				continue
			}
			call.Answer(nil) // after a refused signal, the host would cut the power before the disks are written
		case <-ctx.Done():
			return
		}
	}
}
