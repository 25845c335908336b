package child

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os/exec"
	"strconv"
	"strings"

	"mknet/internal/child/launchers"
	"mknet/internal/job/exitstatus"
	"mknet/internal/linux/hostvsock"
	"mknet/internal/linux/netns"
	"mknet/internal/text/quote"
)

// KerfConfig has the user's settings for a Kerf.
type KerfConfig struct {
	Name    string   // of the instance
	Args    []string // the options of `kerf load` and `kerf start`
	User    string   // of the job, or of the command in the initramfs; empty for the agent's default
	HasJob  bool
	Output  io.Writer // gets kerf's own output
	Console io.Writer // gets the child's console; if it is nil, only a failure shows the console's end
	Share   Sharing
}

// Kerf is a Machine on Multikernel Linux: an instance that `kerf create` has made.
// It holds locks and descriptors only during a boot.
type Kerf struct {
	instance   instance
	id         int
	program    kerfProgram
	agent      Agent
	nic        string // the host's link that the endpoint borrows; empty for a child on vsock
	hasRing    bool
	loadArgs   []string // with {cmdline}
	startVerb  string
	startArgs  []string
	consoleTo  io.Writer
	ownConsole bool // the user has chosen the kernel's console
	share      Sharing
	warnings   []string

	// These belong to one boot.
	claim     *claim
	note      loadNote // empty until we try to load
	loaded    bool
	console   *kerfConsole
	stopWatch func()
}

// NewKerf checks the instance, and changes nothing.
func NewKerf(reaper *Reaper, cfg KerfConfig) (*Kerf, error) {
	if len(cfg.Args) == 0 {
		return nil, errors.New("give the arguments of kerf load after --, for example: " +
			"-- --kernel=/boot/vmlinuz --initrd=child.cpio")
	}
	if !strings.HasPrefix(cfg.Args[0], "-") {
		return nil, fmt.Errorf("%q: with --kerf, give only the options of kerf load and kerf start after --", cfg.Args[0])
	}
	if _, err := exec.LookPath("kerf"); err != nil {
		return nil, fmt.Errorf("--kerf: %w", err)
	}
	k := &Kerf{
		instance:   instance(cfg.Name),
		program:    kerfProgram{reaper: reaper, instance: instance(cfg.Name), output: cfg.Output},
		consoleTo:  cfg.Console,
		ownConsole: launchers.HasKerfConsole(cfg.Args),
		share:      cfg.Share,
		stopWatch:  func() {},
	}
	id, err := k.instance.read("id")
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("there is no instance %s in %s\n"+
			"  -> on Multikernel Linux, make it: kerf create %s --cpus=LIST --memory=SIZE",
			cfg.Name, instancesDir, quote.Word(cfg.Name))
	}
	if err != nil {
		return nil, err
	}
	k.id, err = strconv.Atoi(id)
	if err != nil {
		return nil, fmt.Errorf("read the ID of the instance %s: %w", cfg.Name, err)
	}
	if _, err := k.hasLeftover(); err != nil {
		return nil, err
	}
	k.agent, err = ParseAgent("vsock://" + id + "?transport=multikernel")
	if err != nil {
		return nil, err
	}
	return k, k.prepare(cfg)
}

// prepare chooses the child's link, its session and kerf's options, from facts of the host.
func (k *Kerf) prepare(cfg KerfConfig) error {
	requests, err := readRequests(overlaysDir)
	if err != nil {
		return err
	}
	if !cfg.Share.Network {
		k.nic, err = k.findNIC(requests, cfg.Args)
		if err != nil {
			return err
		}
	}
	own, found := requests[k.instance]
	k.hasRing, err = k.program.hasRing(own, found)
	if err != nil {
		return err
	}
	hasAgent, err := findAgent(cfg)
	if err != nil {
		return err
	}
	if err := k.chooseSession(cfg, hasAgent); err != nil {
		return err
	}
	help, err := k.program.readHelp()
	if err != nil {
		return err
	}
	return k.setOptions(cfg, help)
}

func (k *Kerf) check(cmdline string) ([]string, error) {
	warnings, err := launchers.KerfLoad(k.loadArgs).Check(cmdline)
	if err == nil && k.hasRing && !k.share.Vsock { // this transport has no private namespaces
		err = checkListeners(hostvsock.Listeners, "run the child in a VM")
	}
	return append(warnings, k.warnings...), err
}

// Agent is part of Machine.
func (k *Kerf) Agent() Agent { return k.agent }

// Link is part of Machine.
func (k *Kerf) Link() Link {
	if k.nic == "" {
		return VsockLink
	}
	return borrowedLink(k.nic)
}

// hasLeftover reports whether the instance has a kernel that an earlier run has left. Any other kernel is an error.
func (k *Kerf) hasLeftover() (bool, error) {
	if !k.instance.hasKernel() {
		return false, nil
	}
	note, found := readLoadNote(k.id)
	if found && (note.KillFailed || !k.instance.runs()) {
		if cmdline, _ := k.program.loadedCmdline(); note.matches(cmdline) {
			return true, nil
		}
	}
	name := quote.Word(string(k.instance))
	if k.instance.runs() {
		return false, fmt.Errorf("the instance %s runs already\n"+
			"  -> stop it: kerf kill %[1]s || kerf kill --force %[1]s; kerf unload %[1]s", name)
	}
	return false, fmt.Errorf("the instance %s has a kernel already\n  -> remove that: kerf unload %[1]s", name)
}

func (k *Kerf) start(ctx context.Context, cmdline string, _ *netns.Namespace) (_ <-chan struct{}, err error) {
	k.note = loadNote{}
	k.loaded = false
	k.console = nil
	k.claim, err = claimInstance(claimsDir, k.id)
	if err != nil {
		return nil, fmt.Errorf("take the instance %s: %w", k.instance, err)
	}
	if err := k.removeLeftover(ctx); err != nil {
		return nil, err
	}
	if err := k.load(ctx, cmdline); err != nil {
		return nil, err
	}
	k.console, err = newKerfConsole(k.id, k.consoleTo)
	if err != nil {
		return nil, err
	}
	if k.console.missing != nil && k.consoleTo != nil {
		fmt.Fprintln(k.program.output, "mknetd: warning: the child's console is not shown:", k.console.missing)
	}
	if err := k.program.change(ctx, k.startVerb, k.startArgs...); err != nil {
		return nil, err
	}
	return k.watch(), nil
}

func (k *Kerf) removeLeftover(ctx context.Context) error {
	found, err := k.hasLeftover()
	if !found {
		return err
	}
	if err := k.removeKernel(ctx); err != nil {
		return fmt.Errorf("remove the kernel that an earlier run has left: %w", err)
	}
	return nil
}

func (k *Kerf) load(ctx context.Context, cmdline string) error {
	endTurn, err := k.claim.awaitTurn(ctx, func() {
		fmt.Fprintf(k.program.output, "mknetd: child %s waits for the kerf load of another child\n", k.instance)
	})
	if err != nil {
		return err
	}
	defer endTurn()
	// The user may have loaded a kernel during our wait. kerf would replace its root before it notices that.
	if _, err := k.hasLeftover(); err != nil {
		return err
	}
	k.note = newLoadNote(cmdline)
	if err := k.claim.writeNote(k.note); err != nil {
		return err
	}
	var options []string
	for _, arg := range k.loadArgs {
		options = append(options, strings.ReplaceAll(arg, launchers.CmdlineMark, cmdline))
	}
	err = k.program.change(ctx, "load", options...)
	k.loaded = err == nil
	if errors.Is(err, errOvertaken) { // kerf's own note may tell only of the lock
		_, foreign := k.hasLeftover()
		return cmp.Or(foreign, err)
	}
	return err
}

// watch returns a channel that is closed when the instance has halted.
func (k *Kerf) watch() <-chan struct{} {
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		waitWhile(ctx, k.instance.runs)
	}()
	k.stopWatch = func() {
		cancel()
		<-ended
	}
	return ended
}

func (k *Kerf) output(ctx context.Context) (lastWords string, err error) {
	if k.console == nil {
		return "", nil
	}
	err = k.console.spool.finish(ctx)
	lastWords = k.console.spool.lastWords()
	switch {
	case lastWords != "" || k.consoleTo != nil:
	case k.console.missing != nil:
		lastWords = fmt.Sprint("\nThe child's console is not shown: ", k.console.missing)
	case k.ownConsole:
		lastWords = "\nThe child's console is shown only if it is kerf's default console."
	}
	return lastWords, err
}

func (k *Kerf) result() (int, string) {
	if k.instance.status() == instanceFailed {
		return exitstatus.Failed, "the instance has failed"
	}
	return 0, "the instance has halted"
}

func (k *Kerf) stop(poweringOff bool) error {
	if k.claim == nil {
		return nil
	}
	defer k.claim.release()
	defer k.program.reaper.endAll() // an interrupted kerf load can leave its helpers
	if k.console != nil {
		defer k.console.stop()
	}
	k.stopWatch()
	if k.note == (loadNote{}) {
		return nil
	}
	if poweringOff {
		waitAtMost(powerOffTime, k.instance.runs)
	} else if !k.hasOurKernel() { // that check costs a start of kerf, and a child that has just reported needs none
		if k.loaded {
			return fmt.Errorf("the instance %s has another kernel now, which stays: see kerf show", k.instance)
		}
		return nil
	}
	if err := k.removeKernel(context.Background()); err != nil { // no signal may end the cleanup
		k.note.KillFailed = k.instance.runs()
		return errors.Join(err, k.claim.writeNote(k.note))
	}
	return k.claim.removeNote()
}

// hasOurKernel reports whether the instance has the kernel of this boot. The result of `kerf load` does not
// prove that: an interrupted load may have succeeded, and the user may have replaced the kernel since.
func (k *Kerf) hasOurKernel() bool {
	cmdline, shown := k.program.loadedCmdline()
	if !shown {
		return k.loaded
	}
	return k.note.matches(cmdline)
}

// removeKernel halts and unloads the instance.
func (k *Kerf) removeKernel(ctx context.Context) error {
	waitAtMost(stopTimeout, k.instance.isStarting) // kerf kills only an active instance
	var errs []error
	for _, options := range [][]string{{"--force"}, nil} { // a plain kill asks the child, and may wait for 30 s
		if !k.instance.runs() {
			break
		}
		err := k.program.changeInTime(ctx, "kill", options...)
		if err == nil {
			waitAtMost(stopTimeout, k.instance.runs)
		}
		errs = append(errs, err)
	}
	if k.instance.runs() {
		return errors.Join(append(errs, fmt.Errorf("the instance %s does not stop: see kerf show", k.instance))...)
	}
	switch k.instance.status() {
	case instanceLoaded:
		return k.program.changeInTime(ctx, "unload")
	case instanceFailed:
		return fmt.Errorf("the instance %s is %q: see kerf show", k.instance, instanceFailed)
	}
	return nil
}
