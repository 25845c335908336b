package process

import (
	"fmt"
	"slices"
	"syscall"

	"github.com/prometheus/procfs"
)

// Pause stops a process with SIGSTOP, and waits until none of its threads runs. SIGCONT continues it.
//
// The signal alone wakes only one thread. On a busy machine, the others go on working until that one gets a CPU.
func Pause(pid int) error {
	if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
		return fmt.Errorf("pause process %d: %w", pid, err)
	}
	var err error
	Until(Patience, func() bool {
		err = checkPaused(pid)
		return err == nil
	})
	return err
}

// Pause stops the program, and waits until none of its threads runs.
func (p *Process) Pause() error { return Pause(p.Process.Pid) }

func checkPaused(pid int) error {
	threads, err := procfs.AllThreads(pid)
	if err != nil {
		return fmt.Errorf("pause process %d: %w", pid, err)
	}
	if slices.ContainsFunc(threads, mayRun) {
		return fmt.Errorf("process %d still runs after SIGSTOP", pid)
	}
	return nil
}

// mayRun returns false for a thread that has stopped or exited.
func mayRun(thread procfs.Proc) bool {
	stat, err := thread.Stat()
	return err == nil && stat.State != "T" && stat.State != "Z"
}
