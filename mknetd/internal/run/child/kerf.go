package child

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/quote"
)

// instancesDir has a directory for each instance of Multikernel Linux.
const instancesDir = "/sys/fs/multikernel/instances"

// Words in an instance's file status (InstanceState in kerf's models.py).
const (
	instanceLoaded = "loaded"
	instanceActive = "active"
	instanceFailed = "failed"
)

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
	loadArgs  []string // with cmdlineMark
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
		loadArgs:  withCmdline(loadArgs),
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
	switch k.status() {
	case instanceActive:
		return nil, fmt.Errorf("the instance %s runs already\n  -> stop it: kerf kill %[2]s; kerf unload %[2]s",
			name, quote.Word(name))
	case instanceLoaded:
		return nil, fmt.Errorf("the instance %s has a kernel already\n  -> remove that: kerf unload %s", name, quote.Word(name))
	}
	k.agent, err = ParseAgent("vsock://" + id + "?transport=multikernel")
	return k, err
}

// cmdlineOption matches the option --cmdline of `kerf load`, up to its value.
var cmdlineOption = regexp.MustCompile(`^(--cmdline(=|$)|-v*c)`)

// withCmdline puts cmdlineMark first into the option --cmdline, unless the user has placed it.
// Words after a "--" there would be arguments of init.
func withCmdline(args []string) []string {
	args = slices.Clone(args)
	if slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, cmdlineMark) }) {
		return args
	}
	for i := len(args) - 1; i >= 0; i-- { // kerf takes the last one
		option := cmdlineOption.FindString(args[i])
		if option == "" {
			continue
		}
		value := args[i][len(option):]
		if value != "" || option == "--cmdline=" {
			args[i] = option + cmdlineMark + " " + value
			return args
		}
		if i+1 < len(args) {
			args[i+1] = cmdlineMark + " " + args[i+1]
			return args
		}
	}
	return append([]string{"--cmdline=" + cmdlineMark}, args...)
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

func (k *Kerf) start(ctx context.Context, cmdline string) (<-chan struct{}, error) {
	load := []string{"load", k.name}
	for _, arg := range k.loadArgs {
		load = append(load, strings.ReplaceAll(arg, cmdlineMark, cmdline))
	}
	if err := k.run(ctx, os.Stderr, load...); err != nil {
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
		k.awaitHalt(ctx)
	}()
	k.stopWatch = func() {
		cancel()
		<-ended
	}
	return ended, nil
}

// awaitHalt waits until the instance has halted, or ctx has ended.
func (k *Kerf) awaitHalt(ctx context.Context) {
	for k.status() == instanceActive {
		if !wakeup.Sleep(ctx, instancePoll) {
			return
		}
	}
}

func (k *Kerf) result() (int, string) { return 0, "the instance has halted" }

func (k *Kerf) stop(poweringOff bool) error {
	defer k.reaper.endAll() // an interrupted kerf load can leave its helpers
	k.stopWatch()
	if poweringOff {
		k.awaitHaltFor(powerOffTime)
	}
	var errs []error
	for _, kill := range [][]string{{"kill", k.name}, {"kill", "--force", k.name}} {
		if k.status() != instanceActive {
			break
		}
		err := k.runToStop(kill...)
		if err == nil {
			k.awaitHaltFor(stopTimeout)
		}
		errs = append(errs, err)
	}
	switch k.status() {
	case instanceActive:
		return errors.Join(append(errs, fmt.Errorf("the instance %s does not stop: see kerf show", k.name))...)
	case instanceLoaded:
		return k.runToStop("unload", k.name)
	case instanceFailed:
		return fmt.Errorf("the instance %s is %q: see kerf show", k.name, instanceFailed)
	}
	return nil
}

func (k *Kerf) awaitHaltFor(limit time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	k.awaitHalt(ctx)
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
