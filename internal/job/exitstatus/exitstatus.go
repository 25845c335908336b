// Package exitstatus has the exit statuses of a job. All others are those of the user's command.
package exitstatus

import (
	"os"
	"os/signal"
	"syscall"

	"golang.org/x/sys/unix"
)

// The last three are those of env(1).
const (
	Crashed     = 122 // a child has ended with no word from its agent
	Denied      = 123 // for --fail-on-denial
	Failed      = 125 // mknetd itself has failed
	CannotStart = 126
	NotFound    = 127
)

// OfSignal returns the status that a shell shows for a process that this signal has ended.
func OfSignal(s os.Signal) int { return 128 + int(s.(syscall.Signal)) }

// Of returns the status that a shell shows for a process that has ended.
func Of(w syscall.WaitStatus) int {
	if w.Signaled() {
		return OfSignal(w.Signal())
	}
	return w.ExitStatus()
}

// RepeatInterrupt ends this process by SIGINT if the status stands for that signal. Only then
// does a shell end its script, too.
func RepeatInterrupt(status int) {
	if status == OfSignal(unix.SIGINT) {
		signal.Reset(unix.SIGINT)
		_ = unix.Tgkill(os.Getpid(), unix.Gettid(), unix.SIGINT) // the status serves if this fails
	}
}
