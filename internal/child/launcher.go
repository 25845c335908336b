package child

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"mknet/internal/child/launchers"
	"mknet/internal/child/preset"
	"mknet/internal/job"
	"mknet/internal/job/shutdown"
	"mknet/internal/linux/hostvsock"
	"mknet/internal/linux/netns"
	"mknet/internal/sandbox"
)

// powerOffTime is how long a child may take to power off after its command has ended. Firecracker
// on x86 cannot power off, so it always takes this long.
const powerOffTime = 2 * time.Second

// errSandboxKilled tells a killed first process from one that has crashed.
var errSandboxKilled = fmt.Errorf("%w: its first process was killed", sandbox.ErrUnfinished)

// LauncherConfig has the user's settings for a Launcher.
type LauncherConfig struct {
	Args       []string // the command, with its marks
	Agent      string   // URL of the agent; if it is empty, Args must have {cid}
	Share      Sharing
	CacheFiles bool              // of read-only paths, even if the child then misses the host's edits
	Stdout     *os.File          // gets the console, unless there is a Job
	Shutdown   *shutdown.Request // needed with a Sandbox

	Job       *job.Command        // may be nil
	Sandbox   *sandbox.Command    // for the launcher, which then needs a Job; may be nil
	BootFiles map[string]*os.File // private copies, by their marks
	Kernel    preset.Kernel       // of BootFiles
	JobIsRoot bool                // in the child of a Sandbox
}

// Launcher is a Machine that lives as long as a program, such as QEMU or Firecracker.
type Launcher struct {
	reaper      *Reaper
	agent       Agent
	template    template
	jailOptions *launchers.Jail // nil unless the jailer needs a private file
	share       Sharing
	link        Link
	network     *netns.Namespace // of the launcher; nil for the host's or a sandbox's
	vsockHint   string           // empty unless the child is on the host's vsock without the user's consent
	stdout      *os.File         // nil with a job
	job         *job.Command
	sandbox     *sandbox.Command
	bootFiles   map[string]*os.File
	warnings    []string
	shutdown    *shutdown.Request

	// These belong to one boot.
	process   *process
	console   *console
	jail      *jail
	sandboxed *sandbox.Running
}

// NewLauncher reads a launcher's command, and makes its namespace. That lives as long as this process.
func NewLauncher(reaper *Reaper, cfg LauncherConfig) (*Launcher, error) {
	if len(cfg.Args) == 0 {
		return nil, errors.New("name a launcher after --, for example: -- qemu-system-x86_64 ... -append '{cmdline}'")
	}
	if _, err := exec.LookPath(cfg.Args[0]); err != nil {
		return nil, fmt.Errorf("the launcher cannot start: %w", err)
	}
	t, err := newTemplate(cfg.Args)
	if err != nil {
		return nil, err
	}
	link, err := chooseLink(cfg, t)
	if err != nil {
		return nil, err
	}
	agent, err := chooseAgent(cfg, t)
	if err != nil {
		return nil, err
	}
	if !cfg.Share.Network {
		if err := checkNICs(t.with(launchers.CIDMark, agent.cid), pciDevicesDir); err != nil {
			return nil, fmt.Errorf("%w\n  -> or leave only one NIC, under the child's list: "+
				"-netdev tap,id=n,ifname={tap} -device virtio-net-pci,netdev=n", err)
		}
	}
	t.args = t.command().WithoutTapScripts()
	t, warnings, err := addServers(t.with(launchers.TapMark, tapName), cfg)
	if err != nil {
		return nil, err
	}
	if agent.absent && t.has(launchers.CmdlineMark) {
		warnings = append(warnings, "the child has no vsock, so "+withoutSession)
	}
	for _, mark := range []string{preset.KernelMark, preset.InitrdMark} {
		if t.has(mark) && cfg.BootFiles[mark] == nil {
			return nil, fmt.Errorf("%s needs --kernel", mark)
		}
	}
	if kernel := cfg.BootFiles[preset.KernelMark]; kernel != nil {
		if err := preset.UnpackImage(kernel); err != nil {
			return nil, err
		}
	}
	l := &Launcher{
		reaper:    reaper,
		agent:     agent,
		template:  t.with(launchers.CIDMark, agent.cid),
		share:     cfg.Share,
		link:      link,
		job:       cfg.Job,
		sandbox:   cfg.Sandbox,
		bootFiles: cfg.BootFiles,
		warnings:  warnings,
		shutdown:  cfg.Shutdown,
	}
	if cfg.Job == nil {
		l.stdout = cfg.Stdout
	}
	if len(t.files) > 0 {
		l.jailOptions, err = l.template.command().Jail()
		if err != nil {
			return nil, err
		}
	}
	if err := l.isolate(); err != nil {
		return nil, err
	}
	return l, nil
}

func chooseLink(cfg LauncherConfig, t template) (Link, error) {
	switch {
	case !t.has(launchers.TapMark):
		return VsockLink, nil
	case cfg.Share.Network || cfg.Sandbox != nil:
		return Link{}, errors.New("{tap} exists only in the namespace of the child's endpoint, " +
			"so leave out --share-network and --strict")
	}
	return tapLink, nil
}

func chooseAgent(cfg LauncherConfig, t template) (Agent, error) {
	url := cfg.Agent
	namesVsock := url != "" || t.has(launchers.CIDMark) || t.has(preset.VsockMark) || t.command().HasVsock()
	switch {
	case t.has(launchers.TapMark) && !namesVsock && cfg.Job == nil:
		return Agent{absent: true}, nil
	case !t.has(launchers.CmdlineMark):
		return Agent{}, errNoCmdline
	case t.has(preset.VsockMark) && url != "":
		return Agent{}, fmt.Errorf("give --agent or %s, not both", preset.VsockMark)
	case t.has(preset.VsockMark):
		return sandboxedAgent()
	case url != "":
		agent, err := ParseAgent(url)
		if err != nil {
			return Agent{}, fmt.Errorf("--agent: %w", err)
		}
		return agent, nil
	case t.command().HasHybridVsock():
		return Agent{}, errors.New("this launcher offers vsock as a Unix socket: name it with --agent hvsock:///PATH:1023")
	case !t.has(launchers.CIDMark):
		return Agent{}, errors.New("the child has no vsock address: write guest-cid={cid} in the launcher, " +
			"or give --agent vsock://7:1023, or --kerf")
	}
	return randomAgent()
}

func (l *Launcher) check(cmdline string) ([]string, error) {
	warnings, err := l.template.command().Check(cmdline)
	if err == nil && l.vsockHint != "" {
		err = checkListeners(hostvsock.Listeners, l.vsockHint)
	}
	return append(warnings, l.warnings...), err
}

// Agent is part of Machine.
func (l *Launcher) Agent() Agent { return l.agent }

// Link is part of Machine.
func (l *Launcher) Link() Link { return l.link }

// fill returns the command for one boot, without marks. The launcher must inherit files.
func (l *Launcher) fill(cmdline string, files *privateFiles) (args []string, err error) {
	t, err := l.withVhost(files)
	if err != nil {
		return nil, err
	}
	for mark, file := range l.bootFiles {
		path, err := files.share(file)
		if err != nil {
			return nil, err
		}
		t = t.with(mark, path)
	}
	if l.jailOptions != nil {
		l.jail, err = openJail(*l.jailOptions)
		if err != nil {
			return nil, err
		}
		files.jail = l.jail
	}
	return t.fill(cmdline, files)
}

// start must run on the main thread, because the launcher is killed when the calling thread ends.
func (l *Launcher) start(_ context.Context, cmdline string, ofEndpoint *netns.Namespace) (<-chan struct{}, error) {
	if l.link == tapLink { // the host drops the namespace's own packets, and its loopback is down
		l.network = ofEndpoint
	}
	var files privateFiles
	if l.sandbox != nil {
		files.first = firstInherited
	}
	defer files.close()
	args, err := l.fill(cmdline, &files)
	if err != nil {
		return nil, err
	}
	l.console, err = newConsole(l.stdout)
	if err != nil {
		return nil, err
	}
	defer l.console.started()
	if l.sandbox != nil {
		err = l.startSandboxed(args, files.open)
	} else {
		err = l.startPlain(args)
	}
	if err != nil {
		return nil, fmt.Errorf("the launcher cannot start: %w", err)
	}
	return l.process.ended, nil
}

// startPlain keeps the signals of the user's job from the launcher, because each would cut the power.
func (l *Launcher) startPlain(args []string) (err error) {
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout = l.console.file
	cmd.Stderr = l.console.file
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: unix.SIGKILL}
	if l.job == nil {
		cmd.Stdin = os.Stdin
		cmd.Stderr = os.Stderr
	}
	if l.job == nil && term.IsTerminal(unix.Stdin) { // only the user's job may read that
		cmd.SysProcAttr.Pgid, err = unix.Getpgid(os.Getppid())
		if err != nil {
			return os.NewSyscallError("getpgid", err)
		}
		defer blockTerminalSignals()()
	}
	return inNetwork(l.network, func() (err error) {
		l.process, err = l.reaper.start(cmd)
		return err
	})
}

func (l *Launcher) output(ctx context.Context) (lastWords string, err error) {
	if l.console == nil {
		return "", nil
	}
	err = l.console.finish(ctx)
	return l.console.lastWords(), err
}

func (l *Launcher) result() (int, string) {
	return l.process.status, fmt.Sprint("the launcher has ended with status ", l.process.status)
}

func (l *Launcher) stop(poweringOff bool) (err error) {
	if poweringOff {
		l.process.await(powerOffTime)
	}
	if l.sandboxed != nil {
		err = l.stopSandbox()
	}
	l.reaper.endAll()
	if l.jail != nil {
		l.jail.close()
		l.jail = nil
	}
	if l.agent.socket != "" && !l.agent.sandboxed {
		_ = l.agent.removeStaleSocket() // if it still answers, it is not the launcher's
	}
	return err
}

// stopSandbox waits for the first process without a limit, because that copies the job's files to the host.
func (l *Launcher) stopSandbox() error {
	l.sandboxed.Close()
	l.agent.handle.Close()
	l.process.awaitUnpaused()
	err := l.sandboxed.Result()
	if errors.Is(err, sandbox.ErrUnfinished) && l.process.killed {
		return errSandboxKilled
	}
	return err
}
