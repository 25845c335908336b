package child

import (
	"io"
	"testing"

	"mknet/internal/job"
	"mknet/internal/job/shutdown"
	"mknet/internal/sandbox"
)

// endedSandbox is a launcher in a sandbox with a given result. tests/node/child causes each result in a real one.
type endedSandbox struct {
	*Launcher
	err error
}

func (s endedSandbox) stop(bool) error { return s.err }

// The sandbox's first process copies the job's files back after the job has succeeded.
func TestFailedSandboxFailsTheRun(t *testing.T) {
	for _, first := range []struct {
		name string
		err  error
	}{
		{"has copied all", nil},
		{"has failed", sandbox.ErrReported},
		{"has crashed", sandbox.ErrUnfinished},
		{"was killed", errSandboxKilled},
	} {
		for known, b := range map[string]*boot{
			"result and status": {result: &job.Result{}, exitStatus: new(0)},
			"only the result":   {result: &job.Result{}},
			"only the status":   {exitStatus: new(0)},
			"a shutdown":        {shutDown: true},
			"nothing":           {},
		} {
			b.wasOnline = true
			b.Config = Config{
				Shutdown: new(shutdown.Request),
				Machine:  endedSandbox{&Launcher{process: &process{}}, first.err},
				Job:      &Job{},
				Signals:  &Signals{},
				Messages: io.Discard,
			}
			stopErr := b.stopMachine()
			status, err := b.outcome(nil, nil, "")
			failed := stopErr != nil || err != nil || status != 0
			if want := first.err != nil || b.result == nil; failed != want {
				t.Errorf("the first process %s, and the host has %s: status %d, %v, %v; want a failure: %t",
					first.name, known, status, stopErr, err, want)
			}
		}
	}
}
