package child

import (
	"io"
	"testing"

	"mknet/internal/job"
	"mknet/mknetd/internal/sandbox"
	"mknet/mknetd/internal/system/exitstatus"
)

// The sandbox's first process copies the job's files back after the job has succeeded.
func TestFailedSandboxFailsTheRun(t *testing.T) {
	ended := make(chan struct{})
	close(ended)
	for _, first := range []struct {
		name    string
		process process
		fails   bool
	}{
		{"has copied all", process{}, false},
		{"has killed the launcher", process{status: 137}, false},
		{"has failed", process{status: exitstatus.Failed}, true},
		{"was killed", process{status: 137, killed: true}, true},
	} {
		for known, b := range map[string]*boot{
			"result and status": {result: &job.Result{}, exitStatus: new(0)},
			"only the result":   {result: &job.Result{}},
			"only the status":   {exitStatus: new(0)},
			"a shutdown":        {shutDown: true},
			"nothing":           {},
		} {
			first.process.ended = ended
			b.wasOnline = true
			b.Config = Config{
				Machine:  &Launcher{reaper: &Reaper{}, process: &first.process, sandboxed: &sandbox.Running{}},
				Job:      &Job{},
				Signals:  &Signals{},
				Messages: io.Discard,
			}
			stopErr := b.stopMachine()
			status, err := b.outcome(nil, nil, "")
			failed := stopErr != nil || err != nil || status != 0
			if want := first.fails || b.result == nil; failed != want {
				t.Errorf("the first process %s, and the host has %s: status %d, %v, %v; want a failure: %t",
					first.name, known, status, stopErr, err, want)
			}
		}
	}
}
