package child

import (
	"context"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// notifyStop catches the signals that stop a child. Ignored ones stay ignored, so that nohup works.
func notifyStop() chan os.Signal {
	caught := make(chan os.Signal, 1)
	signal.Notify(caught, unix.SIGTERM)
	for _, s := range []os.Signal{unix.SIGHUP, unix.SIGINT, unix.SIGQUIT} {
		if !signal.Ignored(s) {
			signal.Notify(caught, s)
		}
	}
	return caught
}

// awaitSignalHandlers returns when Go has seen the signals that were sent before. On a busy host, the thread that
// has one may not have run yet. Each thread makes this call in a signal handler, and handlers do not nest. The first
// round makes a thread take a pending signal, and the second one waits for its handler.
func awaitSignalHandlers() {
	for range 2 {
		_, _, _ = syscall.AllThreadsSyscall(unix.SYS_GETPID, 0, 0, 0) // it fails only in a build with cgo
	}
}

// signalError is the cause of a context that a signal has ended.
type signalError struct{ signal syscall.Signal }

func (e signalError) Error() string { return fmt.Sprint("got the signal ", unix.SignalName(e.signal)) }

// UntilSignal returns the supervisor's context, which ends with the first signal. Until release,
// neither further signals nor a lost terminal can cut the cleanup short.
func UntilSignal(parent context.Context) (ctx context.Context, release func()) {
	// Go would exit at the first message to a closed pipe.
	brokenPipes := make(chan os.Signal, 1)
	signal.Notify(brokenPipes, unix.SIGPIPE)
	// With `stty tostop`, the first message would stop the supervisor, which is never in the foreground.
	if modes, err := unix.IoctlGetTermios(unix.Stderr, unix.TCGETS); err == nil && modes.Lflag&unix.TOSTOP != 0 {
		signal.Ignore(unix.SIGTTOU)
	}

	caught := notifyStop()
	ctx, cancel := context.WithCancelCause(parent)
	done := make(chan struct{})
	go func() {
		defer close(done)
		select {
		case got := <-caught:
			cancel(signalError{got.(syscall.Signal)})
		case <-ctx.Done():
		}
	}()
	return ctx, func() {
		cancel(nil)
		<-done
		signal.Stop(caught)
		signal.Stop(brokenPipes)
	}
}
