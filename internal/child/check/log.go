package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"mknet/internal/child/childboot"
	"mknet/internal/child/shellwords"
	"mknet/internal/text/lazyre"
	"mknet/internal/text/quote"
	"mknet/internal/wakeup"
)

// maxMessageBytes limits the messages of one step, because a child can write without end.
const maxMessageBytes = 64 << 10

// File is the report's file.
type File interface {
	io.Writer
	Sync() error
}

// log writes to the screen and to the report. Only Write and record are safe for concurrent use.
type log struct {
	screen io.Writer
	report File       // may be nil
	kernel *kernelLog // nil without a report

	mu       sync.Mutex
	messages []byte
	err      error // of the first write that has failed
}

func newLog(screen io.Writer, report File) *log {
	l := &log{screen: screen, report: report}
	if report != nil {
		l.kernel = openKernelLog("/dev/kmsg")
	}
	return l
}

// Write takes the messages of the child, its launcher and its shims. It syncs them to the report at once, because
// they show how far a step has come before a reset.
func (l *log) Write(text []byte) (int, error) {
	l.mu.Lock()
	hasRoom := len(l.messages) < maxMessageBytes
	l.messages = append(l.messages, text...)
	l.messages = l.messages[max(0, len(l.messages)-maxMessageBytes):]
	l.mu.Unlock()
	if hasRoom {
		l.record("    ", string(text))
		l.sync()
	}
	return len(text), nil
}

// takeMessages returns the messages since its last call.
func (l *log) takeMessages() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	text := string(l.messages)
	l.messages = nil
	return text
}

func (l *log) header(launcher []string) {
	l.record("", "mknetd child check, "+time.Now().UTC().Format(time.RFC3339))
	l.record("launcher: ", shellwords.Join(launcher))
}

// begin names a step in the report, and syncs that. So the report names a step that resets the host.
// It returns the first error of any output.
func (l *log) begin(name string) error {
	l.takeMessages()
	l.recordKernel()
	l.record("started  ", name)
	l.sync()
	return l.failure()
}

// followKernel syncs the kernel's new lines to the report until stop. They may be the last ones before a reset.
func (l *log) followKernel() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var following sync.WaitGroup
	following.Go(func() {
		for wakeup.Sleep(ctx, time.Second) {
			l.recordKernel()
		}
	})
	return func() {
		cancel()
		following.Wait()
	}
}

func (l *log) verdict(s Step) {
	const row = "%-8s %-16s %s"
	switch s.Verdict {
	case Passed:
		l.print("", fmt.Sprintf(row+" (%.1f s)", s.Verdict, s.Name, s.Title, s.Seconds))
	case NotRun:
		l.print("", fmt.Sprintf(row, s.Verdict, s.Name, s.Detail))
	case Failed:
		l.print("", fmt.Sprintf(row, "FAILED", s.Name, "expected: "+s.Title))
		l.print("    ", s.Detail)
	}
}

func (l *log) summary(r Result, cleanupErr error) {
	l.recordKernel()
	l.print("", "\n")
	l.figure("boot:        ", "%.1f s", r.BootSeconds)
	l.figure("speed:       ", "%.1f Mbit/s, in each direction at once", r.MegabitsPerSecond)
	l.figure("round trip:  ", "%.3f ms", r.RoundTripMilliseconds)
	l.print("", fmt.Sprintf("%d passed, %d failed, %d not run", r.count(Passed), r.count(Failed), r.count(NotRun)))
	if cleanupErr != nil {
		l.record("", cleanupErr.Error())
	}
}

func (l *log) figure(label, format string, value float64) {
	if value == 0 {
		l.print(label, "not measured")
		return
	}
	l.print(label, fmt.Sprintf(format, value))
}

// close syncs the report, and returns the first error of any output.
func (l *log) close() error {
	l.sync()
	if l.kernel != nil {
		l.kernel.close()
	}
	return l.failure()
}

// recordKernel syncs the new lines of the kernel's log to the report.
func (l *log) recordKernel() {
	if l.kernel == nil {
		return
	}
	if news := l.kernel.news(); news != "" {
		l.record("    kernel: ", news)
		l.sync()
	}
}

// print writes to the report and to the screen.
func (l *log) print(prefix, text string) {
	l.record(prefix, text)
	l.fail(writeLines(l.screen, prefix, text))
}

// record writes only to the report.
func (l *log) record(prefix, text string) {
	if l.report != nil {
		l.fail(writeLines(l.report, prefix, text))
	}
}

func (l *log) sync() {
	if l.report == nil {
		return
	}
	if err := l.report.Sync(); !errors.Is(err, unix.EINVAL) { // a pipe or a terminal has nothing to sync
		l.fail(err)
	}
}

// fail keeps the first error. err may be nil.
func (l *log) fail(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.err = cmp.Or(l.err, err)
}

func (l *log) failure() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// writeLines writes each line of text behind a prefix, so that no child's text can pass for a verdict.
func writeLines(w io.Writer, prefix, text string) error {
	for line := range strings.Lines(printable(text)) {
		if _, err := fmt.Fprintln(w, prefix+strings.TrimSuffix(line, "\n")); err != nil {
			return err
		}
	}
	return nil
}

// token matches a token behind its key, or without it. A generation has only 32 digits, and stays.
var token = lazyre.New(`(` + childboot.KeyToken + `=)[[:xdigit:]]+|[[:xdigit:]]{33,}`)

// printable hides the tokens in text, and escapes its control characters.
func printable(text string) string { return quote.Lines(token().ReplaceAllString(text, "${1}HIDDEN")) }
