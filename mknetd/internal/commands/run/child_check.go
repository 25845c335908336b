package run

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"golang.org/x/sys/unix"

	"mknet/internal/child"
	"mknet/internal/child/check"
	"mknet/internal/child/preset"
	"mknet/internal/job/exitstatus"
	"mknet/mknetd/internal/commands/run/caller"
	"mknet/mknetd/internal/commands/subcmd"
)

const childCheckHelp = `Check tests whether this host and a launcher can give child kernels a network. It
creates endpoints with mk-cni, and boots three children, one after the other. It tests
traffic, a paused and a killed shim, a power cut, isolation and the cleanup. It prints
the result of each step, and then the boot time, throughput and round-trip time.

  mknetd child check
  mknetd child check web --kerf --report check.txt
  mknetd child check --kernel "$(uname -r)" -- \
      qemu-system-x86_64 -smp 1,maxcpus=2 -m 256 -nographic -no-reboot \
      -device vhost-vsock-pci,guest-cid={cid} \
      -kernel {kernel} -initrd {initrd} -append 'console=ttyS0 quiet panic=-1 {cmdline}'

Run it as root, beside a running mknetd. It sends nothing off the host, changes no
other endpoint, and restarts no daemon.

LAUNCHER and its placeholders are those of mknetd child run. Without a launcher, check
uses QEMU as mknetd run --child does. The child needs only mk-agent of this release.
It loses power without a shutdown, so give it no writable disk that you need.

With --kerf, NAME is an idle instance from kerf create, and the arguments after -- go
to kerf. Without such arguments, check boots the host's kernel with a new initramfs.
If the instance has a NIC, or the launcher has {tap}, check tests that NIC.

With -o json or yaml, progress goes to standard error, and the result to standard output.

The --report file also has versions and the kernel log, but no tokens. It is synced
before each step, so if the host resets, the file shows which step was running.

Exit status: 0 all steps have passed; 1 a step has failed or has not run; 2 wrong
arguments, or a program is missing; 128 plus a signal that has interrupted the check.`

// Form is the flag -o, which all commands share.
type Form interface {
	Register(*cobra.Command)
	// IsData reports whether the user wants JSON or YAML, which Print writes to standard output.
	IsData() bool
	Print(any) error
}

// checkOptions are the arguments of `mknetd child check`.
type checkOptions struct {
	child        childOptions
	form         Form
	report       string
	stepTimeout  time.Duration
	transferTime time.Duration
}

// CheckCommand returns `mknetd child check`.
func CheckCommand(out subcmd.Output, form Form) *cobra.Command {
	o := checkOptions{form: form}
	cmd := &cobra.Command{
		Use:   "check [NAME] [--agent URL | --kerf] [flags] [-- LAUNCHER [ARGUMENT]...]",
		Short: "test this host and a launcher with real children",
		Long:  childCheckHelp,
		RunE:  func(cmd *cobra.Command, _ []string) error { return o.start(cmd, out) },
	}
	o.child.config.Register(cmd, false)
	flags := cmd.Flags()
	o.child.registerMachine(flags)
	flags.StringVar(&o.child.exec.kernel, "kernel", "", kernelHelp+" (default without a launcher: the host's)")
	flags.BoolVar(&o.child.exec.strict.on, "strict", false, "run the launcher in the sandbox of mknetd run --strict")
	form.Register(cmd)
	flags.StringVar(&o.report, "report", "", "write the results, versions and kernel log to this `FILE`")
	flags.DurationVar(&o.stepTimeout, "step-timeout", 2*time.Minute, "timeout of each step, not counting the boot")
	flags.DurationVar(&o.transferTime, "transfer-time", 10*time.Second, "duration of the throughput test")
	return cmd
}

// start runs twice, as that of `child run` does: in the user's process, and then in the supervisor.
func (o *checkOptions) start(cmd *cobra.Command, out subcmd.Output) error {
	if err := o.read(cmd.Flags()); err != nil {
		return err
	}
	if err := checkRoot(); err != nil {
		return err
	}
	if !child.IsSupervisor() {
		status, err := startSupervisor(true, out.Shutdown)
		if err != nil {
			status = subcmd.ExitDiffers
		}
		return subcmd.Exit(status, err)
	}
	signals := child.WatchSignals(cmd.Context(), child.Notify(), 0)
	defer signals.Close()
	err := o.supervise(signals.Context(), cmd, out)
	if exit, ok := errors.AsType[*subcmd.ExitError](err); ok && signals.Stop() != 0 {
		exit.Status = exitstatus.OfSignal(signals.Stop())
	}
	return err
}

// read completes the options from a parsed command line, and checks them.
func (o *checkOptions) read(flags *pflag.FlagSet) (err error) {
	f := &o.child
	f.exec.args = check.ProbeArgs
	if f.kerf { // the probe forges packets
		f.exec.user = "0:0"
	}
	f.launcher = flags.Args()
	if flags.NArg() > 0 && flags.ArgsLenAtDash() != 0 {
		f.name, f.launcher, err = splitChildArgs(flags.Args(), flags.ArgsLenAtDash())
	}
	if err := errors.Join(err, checkFlagValues(flags)); err != nil {
		return err
	}
	switch {
	case f.kerf && f.name == "":
		return errors.New("name the instance of kerf create: mknetd child check NAME --kerf")
	case !f.kerf && len(f.launcher) == 0 && (f.name != "" || f.agent != "" || flags.ArgsLenAtDash() >= 0):
		return errors.New("give --kerf, or name a launcher after --\n" +
			"  -> to test the launcher of mknetd run --child, leave out NAME, --agent and --")
	case flags.Changed("report") && (o.report == "" || o.report == "-"):
		return errors.New("--report needs a file")
	case f.bootTimeout < 0:
		return errors.New("--boot-timeout must not be negative")
	case o.stepTimeout <= 0 || o.transferTime <= 0:
		return errors.New("--step-timeout and --transfer-time must be above 0")
	}
	return nil
}

// supervise prepares the launcher and the report, and runs the check.
func (o *checkOptions) supervise(ctx context.Context, cmd *cobra.Command, out subcmd.Output) error {
	j := &childJob{
		job: job{
			Output:   out,
			jobFlags: &o.child.jobFlags,
			open:     openForChild,
		},
		options: &o.child,
		who:     caller.OfSupervisor(),
	}
	cfg, err := o.findPrograms(cmd)
	if err != nil {
		return err
	}
	j.socket = cfg.Socket
	reportPath, err := filepath.Abs(o.report) // the launcher may change the directory
	if err != nil {
		return err
	}
	launcher, err := newCheckLauncher(ctx, j, cmd.Flags())
	if err != nil {
		return err
	}
	defer launcher.close()
	cfg.Launcher = launcher.command()
	cfg.Link = launcher.link
	cfg.NewMachine = launcher.newMachine
	cfg.BootTimeout = o.child.bootTimeout
	if o.report != "" {
		file, err := openCheckReport(reportPath, out)
		if err != nil {
			return fmt.Errorf("--report: %w", err)
		}
		cfg.Report = file // it is synced at the end, and may be a standard stream
	}
	if err := child.FollowFront(); err != nil {
		return err
	}
	cfg.Client, err = j.dialDaemon(startPatience)
	if err != nil {
		return err
	}
	defer cfg.Client.Close()
	return o.run(ctx, cfg, out)
}

// findPrograms returns the part of a check's configuration that does not depend on the launcher.
func (o *checkOptions) findPrograms(cmd *cobra.Command) (check.Config, error) {
	socket, err := o.child.config.Socket(cmd)
	if err != nil {
		return check.Config{}, err
	}
	socket, socketErr := filepath.Abs(socket)
	shim, shimErr := preset.Program("mk-shim")
	plugin, pluginErr := preset.Program("mk-cni", "/usr/lib/cni", "/opt/cni/bin")
	return check.Config{
		Socket:       socket,
		CNI:          plugin,
		Shim:         shim,
		StepTimeout:  o.stepTimeout,
		TransferTime: o.transferTime,
	}, errors.Join(socketErr, shimErr, pluginErr)
}

func (o *checkOptions) run(ctx context.Context, cfg check.Config, out subcmd.Output) error {
	cfg.Screen = out.Stdout
	if o.form.IsData() {
		cfg.Screen = out.Stderr
	}
	result, err := check.Run(ctx, cfg)
	if o.form.IsData() {
		err = errors.Join(err, o.form.Print(result))
	}
	if err != nil || !result.Passed {
		return subcmd.Exit(subcmd.ExitDiffers, err)
	}
	return nil
}

// openCheckReport makes an empty report, and syncs its directory, so that the name survives a reset of the host.
func openCheckReport(path string, out subcmd.Output) (*os.File, error) {
	if stream := standardStream(path); stream != nil {
		return stream, nil
	}
	file, err := openForChild(path, os.O_WRONLY|os.O_CREATE)
	if errors.Is(err, os.ErrPermission) && bySudo() {
		return nil, fmt.Errorf("%w\n  -> the user of sudo gets the report, so name a place such as /var/tmp/check.txt", err)
	}
	if err != nil {
		return nil, err
	}
	if info, err := file.Stat(); err != nil || !info.Mode().IsRegular() {
		return file, err
	}
	var system unix.Statfs_t
	if unix.Statfs(path, &system) == nil && system.Type == unix.TMPFS_MAGIC {
		out.Warn("the report is on a tmpfs, so it would not survive a reset of the host")
	}
	if dir, err := os.Open(filepath.Dir(path)); err == nil {
		defer dir.Close()
		_ = dir.Sync() // some file systems cannot, and need not
	}
	return file, truncate(file)
}
