package run

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mknet/mknetd/internal/child/preset"
	"mknet/mknetd/internal/child/shellwords"
	"mknet/mknetd/internal/run/caller"
	"mknet/mknetd/internal/sandbox"
	"mknet/mknetd/internal/subcmd"
	"mknet/mknetd/internal/system/capability"
	"mknet/mknetd/internal/system/exitstatus"
	"mknet/spec/endpoint"
)

// presetFlags turn a `mknetd run` into a `mknetd child run`.
type presetFlags struct {
	on     bool
	kernel string
	print  bool

	// These only pass to `child run`.
	bootTimeout, stopTimeout time.Duration
}

const emulatedBootTimeout = "10m"

// presetOnly are the flags of `run` that do not pass to `child run` as they are.
var presetOnly = []string{"child", "kernel", "print-command", "name", "strict", callerFlag}

func (f *presetFlags) register(flags *pflag.FlagSet) {
	flags.BoolVar(&f.on, "child", false, "run the command in a kernel of its own, with the files of --strict")
	flags.StringVar(&f.kernel, "kernel", "", "with --child, "+kernelHelp+" (default: the host's)")
	flags.BoolVar(&f.print, "print-command", false, "with --child, only print the mknetd child run that does the same")
	flags.DurationVar(&f.bootTimeout, "boot-timeout", defaultBootTimeout,
		"with --child, "+bootTimeoutHelp+"; without KVM the default is "+emulatedBootTimeout)
	flags.DurationVar(&f.stopTimeout, "stop-timeout", defaultStopTimeout, "with --child, "+stopTimeoutHelp)
}

func (f *presetFlags) check(flags *pflag.FlagSet) error {
	for _, name := range []string{"kernel", "print-command", "boot-timeout", "stop-timeout"} {
		if flags.Changed(name) && !f.on {
			return fmt.Errorf("--%s needs --child", name)
		}
	}
	switch {
	case f.on && flags.Changed("allow-socket"):
		return errors.New("--allow-socket: no Unix socket leads into another kernel\n" +
			"  -> reach the service by TCP, with --allow localhost:PORT")
	case f.on && flags.Changed("pool"):
		return errors.New("--pool: a child has an address of childPool")
	}
	return nil
}

// childArguments returns the words after `mknetd child run`, and the launcher among them.
func (f *runFlags) childArguments(flags *pflag.FlagSet) (args []string, launcher preset.Launcher, err error) {
	if flags.NArg() == 0 {
		return nil, launcher, errNoCommand
	}
	name := f.name
	if name == "" {
		name = "run-" + strings.ToLower(rand.Text()[:8])
	}
	if err := endpoint.ValidateIdentifier("--name", name); err != nil {
		return nil, launcher, err
	}
	launcher, launcherErr := preset.QEMU()
	kernel, kernelErr := preset.FindKernel(f.child.kernel)
	if err := errors.Join(launcherErr, kernelErr); err != nil {
		return nil, launcher, err
	}
	args = []string{name, "--strict", "--kernel=" + kernel}
	if launcher.NoKVM != nil {
		args = append(args, "--boot-timeout="+emulatedBootTimeout) // the user's own comes later, and wins
	}
	flags.Visit(func(given *pflag.Flag) {
		if slices.Contains(presetOnly, given.Name) {
			return
		}
		for _, value := range valuesOf(given) {
			args = append(args, "--"+given.Name+"="+value)
		}
	})
	args = append(args, "--exec", shellwords.Join(flags.Args()), "--")
	return append(args, launcher.Args...), launcher, nil
}

// runInChild does the work of `child run` in this process, which has the user's variables and files. It needs no
// supervisor, because the kernel ends the sandbox with this process.
func (f *runFlags) runInChild(
	cmd *cobra.Command, out subcmd.Output, who *caller.Caller, signals *sandbox.Signals,
) (int, error) {
	args, launcher, err := f.childArguments(cmd.Flags())
	if err != nil {
		return 0, err
	}
	if f.child.print {
		_, err := fmt.Fprintln(out.Stdout, shellwords.Join(append([]string{"mknetd", "child", "run"}, args...)))
		return 0, err
	}
	if err := capability.Check(capability.NetAdmin, capability.SysAdmin); err != nil {
		return 0, err
	}
	var flags childFlags
	childRun := &cobra.Command{}
	childRun.SetContext(cmd.Context())
	flags.registerAll(childRun)
	if err := childRun.ParseFlags(args); err != nil {
		return 0, err
	}
	if launcher.NoKVM != nil {
		out.Note(fmt.Sprintf("the child is emulated, and so is slow (%v)", launcher.NoKVM))
	}
	words := childRun.Flags().Args()
	j := &childJob{
		job: job{
			Output:   out,
			jobFlags: &flags.jobFlags,
			open:     openerFor(who),
		},
		flags: &flags,
		name:  words[0],
		who:   who,
		catch: func() chan os.Signal { return routeSignals(signals) },
	}
	defer signals.Route(nil)
	status, err := j.execute(childRun, words[1:])
	// In a terminal, Ctrl-C reaches only the job.
	interrupted := signals.Seen() || status == exitstatus.OfSignal(syscall.SIGINT)
	if text := accountNote(who, f.user); err == nil && status != 0 && text != "" && !interrupted {
		out.Note(text)
	}
	return status, err
}

// routeSignals returns the signals of the user's process and of this one.
func routeSignals(signals *sandbox.Signals) chan os.Signal {
	caught := make(chan os.Signal, 16)
	send := func(s syscall.Signal) {
		select {
		case caught <- s:
		default: // the kernel merges a flood of signals, too
		}
	}
	if early := signals.Route(send); early != 0 {
		send(early)
	}
	return caught
}
