package child

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/child/launchers"
	"mknet/mknetd/internal/quote"
)

// instancesDir has a directory for each instance of Multikernel Linux.
const instancesDir = "/sys/fs/multikernel/instances"

// Words in an instance's file status (InstanceState in kerf's models.py).
const (
	instanceLoaded   = "loaded"
	instanceStarting = "starting"
	instanceFailed   = "failed"
)

// haltedStates are those in which no kernel runs. Any other word counts as running, also one of a newer
// kernel, because a child that is left behind does more harm than a needless kill.
var haltedStates = []string{"", "empty", "ready", instanceLoaded, instanceFailed}

const (
	// instancePoll is how often we read that file. Sysfs announces no change of it.
	instancePoll = 200 * time.Millisecond
	// kerfTimeout limits each command of kerf that stops an instance.
	kerfTimeout = time.Minute
)

// Kerf is a Machine on Multikernel Linux: an instance that `kerf create` has made.
type Kerf struct {
	reaper    *Reaper
	name      string
	agent     Agent
	loadArgs  []string // with {cmdline}
	stopWatch func()   // ends the watch of this boot
}

// NewKerf checks the instance. loadArgs are the user's arguments for `kerf load`.
func NewKerf(reaper *Reaper, name string, loadArgs []string) (*Kerf, error) {
	if len(loadArgs) == 0 {
		return nil, errors.New("give the arguments of kerf load after --, for example: " +
			"-- --kernel=/boot/vmlinuz --initrd=child.cpio")
	}
	if !strings.HasPrefix(loadArgs[0], "-") {
		return nil, fmt.Errorf("%q: with --kerf, give only the options of kerf load after --", loadArgs[0])
	}
	if _, err := exec.LookPath("kerf"); err != nil {
		return nil, fmt.Errorf("--kerf: %w", err)
	}
	k := &Kerf{
		reaper:    reaper,
		name:      name,
		loadArgs:  launchers.WithKerfCmdline(loadArgs),
		stopWatch: func() {},
	}
	id, err := k.read("id")
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("there is no instance %s in %s\n"+
			"  -> on Multikernel Linux, make it: kerf create %s --cpus=LIST --memory=SIZE", name, instancesDir, quote.Word(name))
	}
	if err != nil {
		return nil, err
	}
	switch {
	case k.runs():
		return nil, fmt.Errorf("the instance %s runs already\n  -> stop it: kerf kill %[2]s; kerf unload %[2]s",
			name, quote.Word(name))
	case k.status() == instanceLoaded:
		return nil, fmt.Errorf("the instance %s has a kernel already\n  -> remove that: kerf unload %s", name, quote.Word(name))
	}
	k.agent, err = ParseAgent("vsock://" + id + "?transport=multikernel")
	return k, err
}

func (k *Kerf) check(cmdline string) ([]string, error) {
	warnings, err := launchers.KerfLoad(k.loadArgs).Check(cmdline)
	if err != nil {
		return nil, err
	}
	// `kerf create` makes a virtio NIC, so only its link on the host shows it.
	links, err := net.Interfaces()
	if err != nil {
		return nil, fmt.Errorf("look for a NIC of the instance: %w", err)
	}
	for _, link := range links {
		if launchers.IsKerfLink(link.Name, k.name) {
			warnings = append(warnings, launchers.SecondNetwork("the virtio NIC behind the link "+link.Name))
		}
	}
	const cure = "let them refuse the child's CID: the multikernel transport has no private namespaces"
	return append(warnings, sharedVsockWarnings(cure)...), nil
}

// Agent is part of Machine.
func (k *Kerf) Agent() Agent { return k.agent }

func (k *Kerf) read(file string) (string, error) {
	text, err := os.ReadFile(filepath.Join(instancesDir, k.name, file))
	return strings.TrimSpace(string(text)), err
}

// status is empty if the instance is gone.
func (k *Kerf) status() string {
	status, _ := k.read("status")
	return strings.ToLower(status)
}

func (k *Kerf) runs() bool { return !slices.Contains(haltedStates, k.status()) }

func (k *Kerf) isStarting() bool { return k.status() == instanceStarting }

func (k *Kerf) start(ctx context.Context, cmdline string) (<-chan struct{}, error) {
	load := []string{"load", k.name}
	for _, arg := range k.loadArgs {
		load = append(load, strings.ReplaceAll(arg, launchers.CmdlineMark, cmdline))
	}
	if err := withoutToken(os.Stderr, func(pipe *os.File) error { return k.run(ctx, pipe, load...) }); err != nil {
		return nil, err
	}
	// Up to kerf 0.3.0 the verb is exec. Later releases use that word to run a command in the child.
	verb := "start"
	if err := k.run(ctx, nil, "start", "--help"); err != nil {
		verb = "exec"
	}
	if err := k.run(ctx, os.Stderr, verb, k.name); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		waitWhile(ctx, k.runs)
	}()
	k.stopWatch = func() {
		cancel()
		<-ended
	}
	return ended, nil
}

// waitWhile waits until a state of the instance is over, or ctx has ended.
func waitWhile(ctx context.Context, state func() bool) {
	for state() {
		if !wakeup.Sleep(ctx, instancePoll) {
			return
		}
	}
}

// output has nothing to wait for, because only `kerf console` shows the console.
func (k *Kerf) output(context.Context) (string, error) { return "", nil }

func (k *Kerf) result() (int, string) { return 0, "the instance has halted" }

func (k *Kerf) stop(poweringOff bool) error {
	defer k.reaper.endAll() // an interrupted kerf load can leave its helpers
	k.stopWatch()
	if poweringOff {
		waitAtMost(powerOffTime, k.runs)
	}
	waitAtMost(stopTimeout, k.isStarting) // kerf kills only an active instance
	var errs []error
	for _, kill := range [][]string{{"kill", k.name}, {"kill", "--force", k.name}} {
		if !k.runs() {
			break
		}
		err := k.runToStop(kill...)
		if err == nil {
			waitAtMost(stopTimeout, k.runs)
		}
		errs = append(errs, err)
	}
	if k.runs() {
		return errors.Join(append(errs, fmt.Errorf("the instance %s does not stop: see kerf show", k.name))...)
	}
	switch k.status() {
	case instanceLoaded:
		return k.runToStop("unload", k.name)
	case instanceFailed:
		return fmt.Errorf("the instance %s is %q: see kerf show", k.name, instanceFailed)
	}
	return nil
}

func waitAtMost(limit time.Duration, state func() bool) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	waitWhile(ctx, state)
}

// runToStop runs a command of the cleanup, which no signal may end.
func (k *Kerf) runToStop(args ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), kerfTimeout)
	defer cancel()
	return k.run(ctx, os.Stderr, args...)
}

// run runs kerf. output may be nil. An error names only the verb, because load has the token.
func (k *Kerf) run(ctx context.Context, output *os.File, args ...string) error {
	if err := context.Cause(ctx); err != nil {
		return err
	}
	cmd := exec.Command("kerf", args...)
	if output != nil {
		cmd.Stdout = output
		cmd.Stderr = output
	}
	p, err := k.reaper.start(cmd)
	if err != nil {
		return fmt.Errorf("kerf %s: %w", args[0], err)
	}
	select {
	case <-p.ended:
	case <-ctx.Done():
		p.stop()
		return fmt.Errorf("kerf %s: %w", args[0], context.Cause(ctx))
	}
	if p.status != 0 {
		return fmt.Errorf("kerf %s has ended with status %d", args[0], p.status)
	}
	return nil
}
