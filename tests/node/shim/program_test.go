package shim

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

// shim is a running mk-shim, with its output in files.
type shim struct {
	*process.Process
	out, log string
}

func (g *guest) startShim(t *testing.T, more ...string) *shim {
	t.Helper()
	out, err := os.CreateTemp(g.dir, "shim-")
	netlab.Must(t, err)
	defer out.Close()
	cmd := g.shimCommand(more...)
	cmd.Stdout = out
	s := &shim{out: out.Name(), log: out.Name() + ".log"}
	s.Process = startWith(t, g.launchShim, s.log, cmd)
	return s
}

// end waits for the shim, and returns its exit code as a shell shows it, and its messages.
func (s *shim) end(t *testing.T) (code int, said string) {
	t.Helper()
	select {
	case <-s.Done:
	case <-time.After(node.Patience):
		t.Fatal("mk-shim does not end")
	}
	log, err := os.ReadFile(s.log)
	netlab.Must(t, err)
	if !s.ProcessState.Exited() {
		return 137, string(log)
	}
	return s.ProcessState.ExitCode(), string(log)
}

// event has the fields that a runtime reads.
type event struct {
	State      string      `json:"state"`
	Offline    api.Offline `json:"offline"`
	ExitStatus *int        `json:"exitStatus"`
}

func (e event) String() string {
	if e.Offline.Cause == "" {
		return e.State
	}
	return e.State + "/" + e.Offline.Cause
}

// events returns the complete lines that the shim has printed.
func (s *shim) events(t *testing.T) []event {
	t.Helper()
	out, err := os.ReadFile(s.out)
	netlab.Must(t, err)
	var all []event
	for line := range bytes.Lines(out[:bytes.LastIndexByte(out, '\n')+1]) {
		var e event
		netlab.Must(t, json.Unmarshal(line, &e))
		all = append(all, e)
	}
	return all
}

// waitFor waits until the newest event is the given one, and returns it.
func (s *shim) waitFor(t *testing.T, want string) (newest event) {
	t.Helper()
	netlab.Await(t, s.Process, node.Patience, func() error {
		newest = s.lastEvent(t)
		if newest.String() != want {
			return fmt.Errorf("the events are %v, want %s last", s.events(t), want)
		}
		return nil
	})
	return newest
}

// lastEvent returns the newest event, or the zero one.
func (s *shim) lastEvent(t *testing.T) event {
	t.Helper()
	all := s.events(t)
	if len(all) == 0 {
		return event{}
	}
	return all[len(all)-1]
}

// connects waits until the shim has a session or has ended.
func (s *shim) connects(t *testing.T) bool {
	t.Helper()
	process.Until(node.Patience, func() bool { return s.Ended() || s.lastEvent(t).State == "connected" })
	return !s.Ended()
}
