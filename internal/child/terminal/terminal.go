// Package terminal gives a child's job the terminal that a local command would have.
//
// A local command reads the keyboard only if it wants input. We cannot know that, so we read whenever the keys can
// be meant for the job: it is in the foreground, and no pager has taken the terminal.
package terminal

import (
	"context"
	"io"
	"io/fs"
	"os"
	"os/signal"
	"sync"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"mknet/internal/job"
)

// pollTime is how long a change of the foreground can go unnoticed. No signal tells a running job of `fg`.
const pollTime = 200 * time.Millisecond

// Terminal has the standard streams of this process. They need not be a terminal. The zero value changes nothing.
type Terminal struct {
	owner       int // the process in the user's job
	screen      *os.File
	interactive bool // the child's terminal gets each key, also Ctrl-C
	shared      bool // the next program of a pipeline may want the keyboard

	mu     sync.Mutex
	online bool
	exited bool // the job takes no more keys
	closed bool
	cooked *term.State // set while we keep the terminal raw
	ahead  []byte      // keys that were typed before raw mode
}

// Attach describes the standard streams in c. owner is this process, or the one that stands for it in the user's
// shell. Close the Terminal.
func Attach(c *job.Command, stdout *os.File, owner int) *Terminal {
	out, _ := stdout.Stat() // a closed descriptor is no terminal
	errs, _ := os.Stderr.Stat()
	c.JoinOutputs = os.SameFile(out, errs)
	t := &Terminal{owner: owner, shared: out != nil && out.Mode()&(fs.ModeNamedPipe|fs.ModeSocket) != 0}
	wanted := job.Terminal{Stdout: isTerminal(stdout)}
	wanted.Stderr = isTerminal(os.Stderr) && (c.JoinOutputs || !wanted.Stdout)
	switch {
	case wanted.Stdout:
		t.screen = stdout
	case wanted.Stderr:
		t.screen = os.Stderr
	default:
		return t
	}
	t.interactive = isTerminal(os.Stdin) && !t.shared
	wanted.Stdin = t.interactive
	wanted.Size = t.size()
	c.Terminal = &wanted
	return t
}

func isTerminal(f *os.File) bool { return term.IsTerminal(int(f.Fd())) }

func (t *Terminal) size() job.Size {
	columns, rows, _ := term.GetSize(int(t.screen.Fd())) // 0 means unknown to programs, too
	return job.Size{Rows: uint16(rows), Columns: uint16(columns)}
}

// FollowSize passes each change of the size to the job, until the host is done.
func (t *Terminal) FollowSize(host *job.Host) {
	if t.screen == nil {
		return
	}
	changes := make(chan os.Signal, 1)
	signal.Notify(changes, unix.SIGWINCH)
	defer signal.Stop(changes)
	started := host.Started() // the size may have changed during the boot
	for {
		select {
		case <-started:
			started = nil
		case <-changes:
		case <-host.Done():
			return
		}
		_ = host.Resize(context.Background(), t.size()) // it fails before the start, and after the end
	}
}

// Input returns the job's standard input.
func (t *Terminal) Input() io.Reader {
	if isTerminal(os.Stdin) {
		return keyboard{t}
	}
	return os.Stdin
}

// SetOnline says whether keys can reach the job. If they cannot, Ctrl-C must be a signal to us.
func (t *Terminal) SetOnline(online bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.online = online
	t.updateLocked()
}

// RestoreSignalKeys makes Ctrl-C a signal to us again, after the job has exited. The terminal stays raw for the job's
// last output, which may wait for a reader.
func (t *Terminal) RestoreSignalKeys() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.exited = true
	t.updateLocked()
}

// Close restores the terminal, and leaves later keys to the shell.
func (t *Terminal) Close() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.closed = true
	t.updateLocked()
}

// updateLocked sets the terminal's mode, and reports whether the keys are the job's.
func (t *Terminal) updateLocked() bool {
	modes, err := unix.IoctlGetTermios(unix.Stdin, unix.TCGETS)
	if err != nil {
		return !t.closed // after a hangup, a read tells of the end
	}
	if !t.inForeground() { // the shell has set its own modes
		return false
	}
	active := t.online && !t.closed
	editsLines := modes.Lflag&unix.ICANON != 0
	switch {
	case !t.interactive:
		return active && (editsLines || !t.shared)
	case active && (editsLines || t.cooked == nil):
		if editsLines {
			t.ahead = append(t.ahead, readTypedLines(modes.Cc[unix.VEOF])...)
		}
		t.cooked, _ = term.MakeRaw(unix.Stdin) // it fails only after a hangup
	case !active && t.cooked != nil:
		_ = term.Restore(unix.Stdin, t.cooked)
		t.cooked = nil
	}
	if t.exited && t.cooked != nil {
		enableSignalKeys()
	}
	return active
}

func enableSignalKeys() {
	modes, err := unix.IoctlGetTermios(unix.Stdin, unix.TCGETS)
	if err == nil && modes.Lflag&unix.ISIG == 0 {
		modes.Lflag |= unix.ISIG
		_ = unix.IoctlSetTermios(unix.Stdin, unix.TCSETS, modes) // it fails only after a hangup
	}
}

// readTypedLines returns the finished lines as the keys that made them. In raw mode the kernel would turn a waiting
// Ctrl-D into a zero byte (drivers/tty/n_tty.c).
func readTypedLines(endKey byte) (keys []byte) {
	const maxLineBytes = 4096 // termios(3)
	line := make([]byte, maxLineBytes)
	waiting := []unix.PollFd{{Fd: int32(unix.Stdin), Events: unix.POLLIN}}
	for {
		if n, _ := unix.Poll(waiting, 0); n <= 0 || waiting[0].Revents != unix.POLLIN {
			return keys
		}
		n, err := unix.Read(unix.Stdin, line)
		if err != nil {
			return keys
		}
		keys = append(keys, line[:n]...)
		if n == 0 || line[n-1] != '\n' {
			keys = append(keys, endKey)
		}
	}
}

// inForeground asks /proc, because a terminal tells only the processes of its session.
func (t *Terminal) inForeground() bool {
	owner, err := procfs.NewProc(t.owner)
	if err != nil {
		return false
	}
	stat, err := owner.Stat()
	return err == nil && (stat.TPGID == stat.PGRP || stat.TPGID == -1)
}

// keyboard reads a terminal while its keys are the job's.
type keyboard struct{ *Terminal }

func (k keyboard) Read(b []byte) (int, error) {
	waiting := []unix.PollFd{{Fd: int32(unix.Stdin), Events: unix.POLLIN}}
	for {
		n, _ := unix.Poll(waiting, int(pollTime.Milliseconds())) // after a signal, look again
		k.mu.Lock()
		ours := k.updateLocked()
		closed := k.closed
		early := copy(b, k.ahead)
		k.ahead = k.ahead[early:]
		k.mu.Unlock()
		switch {
		case closed:
			return 0, io.EOF
		case early > 0:
			return early, nil
		case n > 0 && ours:
			return readKeys(b)
		case n > 0:
			time.Sleep(pollTime)
		}
	}
}

// readKeys takes a hangup for the end of the input. SIGHUP tells the job of it.
func readKeys(b []byte) (int, error) {
	n, err := os.Stdin.Read(b)
	if err != nil {
		return n, io.EOF
	}
	return n, nil
}
