package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"mknet/internal/child/childboot"
	"mknet/mk-agent/internal/cmdline"
	"mknet/mk-agent/internal/identity"
	"mknet/mk-agent/internal/machine"
	"mknet/mk-agent/internal/mounts"
	"mknet/mk-agent/internal/rootfs"
	"mknet/shim/transport"
)

const (
	// besideInitFlag marks the agent that PID 1 starts before it becomes the image's init.
	besideInitFlag = "beside-init"
	// readyDescriptor is that agent's pipe to PID 1. It writes a byte when the network is up.
	readyDescriptor = 3
)

// startedAsInit reports whether args come from the kernel. The kernel passes the words of its command
// line that it does not know, and then those after "--", with no mark between them.
func startedAsInit(args []string) bool {
	switch {
	case machine.Role() == mounts.Ordinary:
		return false
	case len(args) == 0:
		return true
	case strings.HasPrefix(args[0], "--") && slices.Contains(args, "run"): // flags may come first
		return false
	case machine.Role() == mounts.MachineInit:
		return args[0] != "run"
	}
	// A container's entry point may be any command of mk-agent.
	return !slices.Contains([]string{"run", "version", "--version", "-v", "help", "--help", "-h", "completion"}, args[0])
}

// boot takes the machine to its root file system, and returns the arguments with which mk-agent
// goes on. They are nil if a signal has stopped the boot. If the root has an init of its own and
// there is neither a command nor a job, boot becomes that init.
func boot(kernelArgs []string) (args []string, err error) {
	log := newLog(slog.LevelInfo)
	ctx, stop := signal.NotifyContext(context.Background(), unix.SIGTERM, unix.SIGINT)
	defer stop()
	initramfs := mounts.InMemory("/")
	archiveErr := checkArchives()
	mountErr := errors.Join(mounts.MakeRoom(machine.Role()), mounts.Kernel(machine.Role()))
	machine.OpenConsole()
	warn(log, mountErr)
	text, err := os.ReadFile(kernelCmdline)
	if err != nil {
		return nil, &coded{exitIdentity, err}
	}
	line := cmdline.Parse(string(text))
	if archiveErr != nil {
		fmt.Fprintln(stderr, "mk-agent:", archiveErr) // the host may never hear of it
		return []string{"run", logLevelFlag(line), "--" + bootErrorFlag, archiveErr.Error()}, nil
	}
	if len(line.Arguments) > 0 && line.Arguments[0] == "run" {
		return line.Arguments, nil
	}
	command, err := bootCommand(line)
	if err != nil {
		return nil, err
	}
	_, err = os.Stat(childboot.Jobs)
	jobs := err == nil
	args = slices.Concat([]string{"run", logLevelFlag(line), fmt.Sprint("--", jobsFlag, "=", jobs), "--"}, command)
	if !initramfs {
		return args, nil
	}
	ownInit := len(command) == 0 && !jobs && !allowsJobs(line)
	root, err := rootfs.Parse(line)
	if err == nil && ownInit && !mayBeRoot(line) && (root != nil || hasOtherInit()) {
		return []string{"run", logLevelFlag(line), "--" + bootErrorFlag, initNeedsRoot}, nil
	}
	if err != nil || root == nil {
		return args, err
	}
	// A container sees the root= of its host, and must not mount that.
	if _, err := identity.ReadCmdline(kernelCmdline); err != nil {
		return nil, &coded{exitIdentity, err}
	}
	err = enterRoot(ctx, root, ownInit, log)
	if line.Value(childboot.KeyCryptoTests) == "1" {
		warn(log, machine.ResumeCryptoTests())
	}
	if err == nil && ownInit {
		err = becomeInit(ctx, line, kernelArgs, log)
	}
	switch {
	case ctx.Err() != nil:
		return nil, nil
	case err != nil:
		return nil, &coded{exitFailed, err}
	}
	return args, nil
}

const initNeedsRoot = "the image's init would be root, and so would control this host of Multikernel Linux: " +
	"name a command, or accept that with --user root (" + childboot.KeyUser + "=root)"

// hasOtherInit reports whether rdinit= has started the agent in place of the initramfs's own init.
func hasOtherInit() bool {
	own, err := os.Stat(childboot.Init)
	self, _ := os.Stat("/proc/self/exe") // boot has read /proc
	return err == nil && !os.SameFile(own, self)
}

// mayBeRoot is false on Multikernel Linux, unless the user has asked for root.
func mayBeRoot(line cmdline.Line) bool {
	listen, _ := transport.Parse(line.Value(childboot.KeyListen)) // the agent reports a wrong one
	return !onMultikernel(line, listen) || childboot.IsRoot(line.Value(childboot.KeyUser))
}

// onMultikernel reports whether root in this child controls the host.
func onMultikernel(line cmdline.Line, listen transport.Address) bool {
	return listen.Multikernel() || line.Value(childboot.KeyMultikernel) == "1"
}

func allowsJobs(line cmdline.Line) bool { return line.Value(childboot.KeyJobs) == "1" }

// logLevelFlag follows the kernel's word quiet, because the log shares the console with the command.
func logLevelFlag(line cmdline.Line) string {
	if slices.Contains(line.Parameters, "quiet") {
		return "--log-level=warn"
	}
	return "--log-level=info"
}

// bootCommand returns the command of the kernel command line or of the archive, if there is one.
func bootCommand(line cmdline.Line) ([]string, error) {
	if len(line.Arguments) > 0 {
		return line.Arguments, nil
	}
	text, err := os.ReadFile(childboot.Command)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var command []string
	if err := json.Unmarshal(text, &command); err != nil {
		return nil, fmt.Errorf(`%s: must be a JSON array of strings, such as ["/bin/sh"]: %w`, childboot.Command, err)
	}
	return command, nil
}

// enterRoot switches to root, and takes the added files along. ownInit says that the root's init will run.
func enterRoot(ctx context.Context, root *rootfs.Root, ownInit bool, log *slog.Logger) error {
	added, err := addedFiles()
	if err != nil {
		return err
	}
	initramfs, err := os.Open("/")
	if err != nil {
		return err
	}
	defer initramfs.Close()
	machine.LoadModules(childboot.Modules, log)
	machine.OpenConsole()
	if err := root.Switch(ctx, log); err != nil {
		return err
	}
	warn(log, mounts.Kernel(machine.Role()))
	if len(added) == 0 {
		return nil
	}
	warn(log, mounts.Scratch(machine.Role())) // later, its mounts would hide added files
	sealed, err := mounts.Graft(initramfs, added)
	if len(sealed) > 0 && (root.Writable || ownInit) { // most inits make the root writable
		log.Warn("these directories take no new files, and a remount does not reach the image there: "+
			"to avoid that, give the image an empty file or directory for each --add", "directories", sealed)
	}
	inScratch := slices.IndexFunc(added, func(f mounts.File) bool { return mounts.IsScratch(f.Target) })
	if ownInit && inScratch >= 0 {
		log.Warn("most inits empty /run and /tmp: choose another TARGET in --add PATH=TARGET",
			"path", added[inScratch].Target)
	}
	return err
}

// becomeInit starts a second agent, waits for its network, and replaces this process by the
// root's init. It returns only after an error.
func becomeInit(ctx context.Context, line cmdline.Line, args []string, log *slog.Logger) error {
	path := cmp.Or(line.Value("init"), "/sbin/init")
	if err := unix.Access(path, unix.X_OK); err != nil {
		return fmt.Errorf("init %q of the root file system: %w (name another with init=, or a command after --)", path, err)
	}
	ready, readyEnd, err := os.Pipe()
	if err != nil {
		return err
	}
	// The path of this program is in the initramfs, which is out of reach now.
	agent := exec.Command("/proc/self/exe", "run", logLevelFlag(line), "--"+besideInitFlag)
	agent.Args[0] = "mk-agent"
	agent.Stderr = os.Stderr
	agent.ExtraFiles = []*os.File{readyEnd}
	agent.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := errors.Join(agent.Start(), readyEnd.Close()); err != nil {
		return fmt.Errorf("start the agent beside init: %w", err)
	}
	context.AfterFunc(ctx, func() { _ = ready.Close() })
	if _, err := ready.Read(make([]byte, 1)); err != nil {
		return errors.New("the agent has ended before the network was up: its error is above")
	}
	machine.OpenConsole()
	log.Info("starting init", "path", path)
	stderr.Finish()
	return fmt.Errorf("start init %q: %w", path, machine.Exec(path, args))
}
