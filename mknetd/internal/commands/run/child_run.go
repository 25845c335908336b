package run

import (
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mknet/internal/child"
	"mknet/internal/job/exitstatus"
	"mknet/internal/job/shutdown"
	"mknet/internal/linux/capability"
	"mknet/internal/text/cure"
	"mknet/mknetd/internal/commands/run/caller"
	"mknet/mknetd/internal/commands/subcmd"
	"mknet/spec/endpoint"
)

const childRunHelp = `Run gives a child kernel its network, boots it, and cleans up when it stops.
The child reaches only the domains that you allow. Afterwards run lists what was denied.

  mknetd child initrd -- /app/server > child.cpio
  mknetd child run web --allow example.org -p 8080:80 -- \
      qemu-system-x86_64 -smp 1,maxcpus=2 -m 256 -nographic -no-reboot \
      -device vhost-vsock-pci,guest-cid={cid} \
      -kernel vmlinuz -initrd child.cpio -append 'console=ttyS0 quiet panic=-1 {cmdline}'
  mknetd child run web --kerf --exec 'tar c /results' -- \
      --kernel=vmlinuz --initrd=any.cpio > results.tar

Run it as root. LAUNCHER is the program that boots the child, such as QEMU. It must
stay in the foreground. It has no network, and run refuses each NIC but that on {tap},
unless you give --share-network. Run replaces these placeholders in its arguments:

  {cmdline}    the child's name and token. Put it on the kernel command line
  {cid}        the child's vsock address: a free one, or the one in --agent
  {tap}        a TAP under the same allow list, as in -netdev tap,id=n,ifname={tap}. The
               packets then take the child's NIC, and a guest without mk-agent uses DHCP.
               Only --exec, signals and the exit status need vsock
  {vhostfd}    a descriptor of /dev/vhost-vsock. If LAUNCHER is QEMU, run adds it. A script
               needs it for a private vsock under --strict or --share-network
  {file:PATH}  a private copy of that file, with these placeholders replaced. For
               Firecracker's jailer, the copy is in the jail
  {kernel}, {initrd}
               the kernel that --kernel selects, and a matching initramfs with mk-agent
  {virtiofs}, {virtiofs-writable}, {vhost-user-vsock}
               with --strict, the sockets of virtiofsd and vhost-device-vsock, which
               run starts. mknetd run --child --print-command shows how to use them

With --kerf, NAME is an instance from kerf create, and the arguments after -- go to
kerf load or kerf start. If the instance has a virtio NIC, the packets take that.
Such a child halts if it reboots. With other launchers, run restarts a rebooted
child with a new token.

--exec runs a job in the child instead of the command in the initramfs. The job gets
your stdin, stdout, stderr and terminal. Run forwards the first signal to the job or
command, and powers the child off at the second.

` + subcmd.ListHelp + `
Exit status: that of the child's command, if mk-agent has reported one, else that of the
launcher; 122 the child has crashed, or was powered off without a shutdown; 123 a denial
under --fail-on-denial; 125 run failed, or the child was never online; 128 plus the number
of a signal that made run power the child off.`

// childOptions describe a child. `mknetd child run` reads them from its arguments, and `run --child` fills them in.
type childOptions struct {
	jobFlags
	name        string
	launcher    []string // with kerf, its options
	agent       string
	kerf        bool
	share       child.Sharing
	cacheFiles  bool
	bootTimeout time.Duration
	stopTimeout time.Duration
	exec        execFlags
}

// ChildCommand returns `mknetd child run`.
func ChildCommand(out subcmd.Output) *cobra.Command {
	var f childOptions
	cmd := &cobra.Command{
		Use:   "run NAME [--agent URL | --kerf] [--allow LIST]... [flags] -- LAUNCHER [ARGUMENT]...",
		Short: "start a child kernel that reaches only its allow list",
		Long:  childRunHelp,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return exit(f.start(cmd, out))
		},
	}
	cmd.SetFlagErrorFunc(func(_ *cobra.Command, err error) error {
		return exit(0, fmt.Errorf("%w (the launcher comes after --; see mknetd child run --help)", err))
	})
	f.registerAll(cmd)
	return cmd
}

func (f *childOptions) registerAll(cmd *cobra.Command) {
	f.register(cmd, "publish this TCP `PORT` of the child on the host's localhost; "+
		"also HOSTPORT:PORT, ADDRESS:HOSTPORT:PORT, or auto with --exec")
	flags := cmd.Flags()
	f.exec.register(flags)
	f.registerMachine(flags)
	flags.BoolVar(&f.cacheFiles, "cache-files", false, "with --strict, "+cacheFilesHelp)
	flags.DurationVar(&f.stopTimeout, "stop-timeout", defaultStopTimeout, stopTimeoutHelp)
}

// registerMachine adds the flags that `child run` shares with `child check`.
func (f *childOptions) registerMachine(flags *pflag.FlagSet) {
	flags.StringVar(&f.agent, "agent", "",
		"`URL` of the child's mk-agent: hvsock:///PATH:1023 for Firecracker and Cloud Hypervisor, vsock://CID:1023 for QEMU without {cid}")
	flags.BoolVar(&f.kerf, "kerf", false, "boot the instance NAME of Multikernel Linux with kerf")
	registerSharing(flags, &f.share)
	flags.DurationVar(&f.bootTimeout, "boot-timeout", defaultBootTimeout, bootTimeoutHelp)
}

func registerSharing(flags *pflag.FlagSet, share *child.Sharing) {
	flags.BoolVar(&share.Network, "share-network", false,
		"run the launcher in the host's network, and accept a NIC, which bypasses the allow list")
	flags.BoolVar(&share.Vsock, "share-vsock", false, shareVsockHelp)
}

const shareVsockHelp = "let the child reach the host's vsock listeners, whatever its allow list says"

const cacheFilesHelp = "start programs faster by caching read-only files; the job may then miss your changes to them"

// The time limits of a child, also under `run --child`.
const (
	defaultBootTimeout = 2 * time.Minute
	bootTimeoutHelp    = "stop a child that is not online after this time, or whose job is offline this long; 0 means no timeout"
	defaultStopTimeout = 10 * time.Second
	stopTimeoutHelp    = "power the child off if the command still runs this long after a signal"
)

// start runs twice: in the user's process, and then in the supervisor.
func (f *childOptions) start(cmd *cobra.Command, out subcmd.Output) (int, error) {
	if err := f.read(cmd.Flags()); err != nil {
		return 0, err
	}
	if err := checkRoot(); err != nil {
		return 0, err
	}
	if !child.IsSupervisor() {
		return startSupervisor(len(f.exec.args) > 0, out.Shutdown)
	}
	return withQueue(out, func(out subcmd.Output) (int, error) { return f.supervise(cmd, out) })
}

// supervise does the work of the supervisor.
func (f *childOptions) supervise(cmd *cobra.Command, out subcmd.Output) (int, error) {
	j := &childJob{
		job: job{
			Output:   out,
			jobFlags: &f.jobFlags,
			open:     openForChild,
		},
		options: f,
		who:     caller.OfSupervisor(),
		catch:   func() chan os.Signal { return catchAndRecord(out.Shutdown) },
	}
	return j.execute(cmd)
}

// catchAndRecord returns the signals for the child. It records them until this process exits, because the wait for a
// reader can outlast the child.
func catchAndRecord(request *shutdown.Request) chan os.Signal {
	caught := child.Notify()
	forChild := make(chan os.Signal, cap(caught))
	go func() {
		for got := range caught {
			select {
			case forChild <- got:
			default: // the kernel merges a flood of signals, too
			}
			request.Record(got)
		}
	}()
	return forChild
}

// checkRoot returns an error if this process may not start a child.
func checkRoot() error {
	if os.Geteuid() != 0 {
		return errors.New("only root can start a child: run it with sudo\n  -> " + cure.RepeatAsRoot())
	}
	return capability.Check(capability.SysAdmin) // for the child's namespace
}

// startSupervisor repeats the command in a supervisor, and returns its exit status.
func startSupervisor(hasJob bool, request *shutdown.Request) (int, error) {
	caller.PassProgramOn()
	status, err := child.Front(hasJob, request)
	exitstatus.RepeatInterrupt(status)
	return status, err
}

// read completes the options from a parsed command line, and checks them.
func (f *childOptions) read(flags *pflag.FlagSet) (err error) {
	f.name, f.launcher, err = splitChildArgs(flags.Args(), flags.ArgsLenAtDash())
	if err != nil {
		return err
	}
	return errors.Join(checkFlagValues(flags), f.check(), f.exec.read(flags, f.kerf))
}

// splitChildArgs returns the word before "--", which stood at index dash, and those after it.
func splitChildArgs(args []string, dash int) (name string, launcher []string, err error) {
	if dash < 0 {
		dash = len(args)
	}
	if dash == 0 {
		return "", nil, errors.New("name the child: mknetd child run NAME -- LAUNCHER")
	}
	if dash > 1 {
		return "", nil, fmt.Errorf("%q: a child has one name, and its launcher comes after --", args[1])
	}
	return args[0], args[1:], endpoint.ValidateIdentifier("name", args[0])
}

func (f *childOptions) check() error {
	switch {
	case f.kerf && f.agent != "":
		return errors.New("give --agent or --kerf, not both: kerf's instance has the address")
	case f.bootTimeout < 0 || f.stopTimeout < 0:
		return errors.New("--boot-timeout and --stop-timeout must not be negative")
	case f.share.Network && f.exec.strict.on:
		return errors.New("give --strict or --share-network, not both: the launcher's sandbox has no network")
	case f.kerf && (f.exec.strict.on || f.exec.kernel != ""):
		return errors.New("--strict and --kernel are for a launcher; with --kerf, name the kernel after --")
	}
	return nil
}
