package child

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/text/lazyre"
	"mknet/internal/wakeup"
)

const (
	// kerfTimeout limits each command of kerf that shows or stops an instance.
	kerfTimeout = time.Minute
	// kerfBusy is EBUSY in kerf's output. Its exit status is 1 for every errno.
	kerfBusy = "[Errno 16]"
	// We wait about 30 s for a busy kernel. The pauses are random, so that two runs do not meet again.
	busyAttempts = 100
	maxBusyPause = 600 * time.Millisecond
	// maxKerfOutputBytes is far more than kerf prints.
	maxKerfOutputBytes = 1 << 20
)

// shownCmdline matches the row of `kerf show` with the command line of the loaded kernel, unless that is empty.
var shownCmdline = lazyre.New(`(?m)^ +Cmdline\b:? +"?([^\s"].*)$`)

// errOvertaken says that another program has loaded or started the instance while we waited for the kernel.
var errOvertaken = errors.New("another program has changed the instance")

// kerfProgram runs kerf for one instance.
type kerfProgram struct {
	reaper   *Reaper
	instance instance
	output   io.Writer
}

// loadedCmdline returns the command line of the instance's kernel, if kerf shows one.
func (p kerfProgram) loadedCmdline() (cmdline string, shown bool) {
	ctx, cancel := context.WithTimeout(context.Background(), kerfTimeout)
	defer cancel()
	var text string
	for range busyAttempts {
		text, _ = p.run(ctx, "show", string(p.instance)) // the row counts also if a later one fails
		// Since 0.6.0, kerf omits the row without an error while the kernel is busy.
		busy := !strings.Contains(text, "Cmdline") && p.instance.hasKernel()
		if !busy || !wakeup.Sleep(ctx, rand.N(maxBusyPause)) {
			break
		}
	}
	row := shownCmdline().FindStringSubmatch(text)
	if row == nil {
		return "", false
	}
	return row[1], true
}

// change runs a verb, and repeats it while the kernel is busy. Load, start and unload of all instances share one
// lock, and fail if it is taken (kexec_trylock, kernel/kexec_file.c). The user gets only the last output.
func (p kerfProgram) change(ctx context.Context, verb string, options ...string) error {
	args := append([]string{verb, string(p.instance)}, options...)
	for attempt := 1; ; attempt++ {
		text, err := p.run(ctx, args...)
		busy := err != nil && strings.Contains(text, kerfBusy)
		again := busy && attempt < busyAttempts && wakeup.Sleep(ctx, rand.N(maxBusyPause))
		// EBUSY also means that the instance has a kernel already, or runs already.
		overtaken := (verb == "load" && p.instance.hasKernel()) || (verb != "kill" && p.instance.runs())
		if again && !overtaken {
			continue
		}
		fmt.Fprint(&tokenFilter{to: p.output}, text)
		if busy && overtaken {
			return fmt.Errorf("%w: %w", err, errOvertaken)
		}
		if busy {
			return fmt.Errorf("%w: the kernel was busy %d times, so look for another kerf or kexec", err, attempt)
		}
		return err
	}
}

// changeInTime is change with kerfTimeout.
func (p kerfProgram) changeInTime(ctx context.Context, verb string, options ...string) error {
	ctx, cancel := context.WithTimeout(ctx, kerfTimeout)
	defer cancel()
	return p.change(ctx, verb, options...)
}

// run runs kerf once, and returns its output. An error names only the verb, because load has the token.
func (p kerfProgram) run(ctx context.Context, args ...string) (string, error) {
	if err := context.Cause(ctx); err != nil {
		return "", err
	}
	fd, err := unix.MemfdCreate("kerf", unix.MFD_CLOEXEC) // a helper of kerf could keep a pipe open
	if err != nil {
		return "", os.NewSyscallError("memfd_create", err)
	}
	output := os.NewFile(uintptr(fd), "kerf's output")
	defer output.Close()
	cmd := exec.Command("kerf", args...)
	cmd.Stdout = output
	cmd.Stderr = output
	started, err := p.start(cmd)
	if err != nil {
		return "", fmt.Errorf("kerf %s: %w", args[0], err)
	}
	select {
	case <-started.ended:
		if started.status != 0 {
			err = fmt.Errorf("kerf %s has ended with status %d", args[0], started.status)
		}
	case <-ctx.Done():
		started.stop(stopTimeout)
		err = fmt.Errorf("kerf %s: %w", args[0], context.Cause(ctx))
	}
	text, readErr := io.ReadAll(io.NewSectionReader(output, 0, maxKerfOutputBytes))
	return string(text), errors.Join(err, readErr)
}

// start starts kerf. `kerf start` writes the kernel command line, and so the token, into /run/kerf with the mode that
// the umask leaves. The other verbs keep the user's umask, because a load unpacks an image with it.
func (p kerfProgram) start(cmd *exec.Cmd) (*process, error) {
	if cmd.Args[1] == "start" {
		old := unix.Umask(0o077)
		defer unix.Umask(old)
	}
	return p.reaper.start(cmd)
}
