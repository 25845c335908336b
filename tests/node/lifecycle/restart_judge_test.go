package lifecycle

import (
	"fmt"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// How long the programs wait for a restarting mknetd.
const (
	cniWait  = 8 * time.Second
	shimWait = 5 * time.Second
)

// restartJudge judges the calls that meet a restart. On a busy machine a restart can outlast a caller's
// patience. So a call may end without an answer, but only after its whole wait during one restart.
type restartJudge struct {
	mu         sync.Mutex
	unanswered []unansweredCall
}

type span struct{ from, to time.Time }

type unansweredCall struct {
	span
	mustWait time.Duration
	err      error
}

var noAnswer = regexp.MustCompile(`mknetd does not run|mknetd at \S+: (timed out|broken)`)

func (j *restartJudge) callCNI(t *testing.T, verb, id string, call func() error) {
	began := time.Now()
	err := call()
	if err == nil {
		return
	}
	err = fmt.Errorf("%s of %s: %w", verb, id, err)
	if verb == "DEL" || !noAnswer.MatchString(err.Error()) { // mk-cni queues a DEL
		t.Error(err)
		return
	}
	j.note(began, cniWait, err)
}

// runShim starts a shim, and stops it when the child is online.
func (j *restartJudge) runShim(t *testing.T, c *node.Child) {
	began := time.Now()
	c.StartShim(t)
	netlab.Eventually(t, node.Patience, func() error {
		if c.Shim.Ended() {
			return nil
		}
		_, err := c.Try("ping", "-c1", "-W1", c.Endpoint.Gateway.String())
		return err
	})
	gaveUp := c.Shim.Ended()
	if !gaveUp {
		began = time.Now() // the wait for UNBIND begins
	}
	err := c.Shim.Stop()
	const noDaemon = 3 // spec/runtime.md
	switch {
	case c.Shim.ProcessState.ExitCode() == noDaemon:
		j.note(began, shimWait, fmt.Errorf("mk-shim: %w", err))
	case err != nil || gaveUp:
		t.Errorf("mk-shim: error %v, ended by itself: %t", err, gaveUp)
	}
}

func (j *restartJudge) note(began time.Time, mustWait time.Duration, err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.unanswered = append(j.unanswered, unansweredCall{span{began, time.Now()}, mustWait, err})
}

// report fails the test for each call that gave up early. Call it after the last call has ended.
func (j *restartJudge) report(t *testing.T, outages []span) {
	t.Helper()
	for _, call := range j.unanswered {
		var waited time.Duration
		for _, outage := range outages {
			from := slices.MaxFunc([]time.Time{call.from, outage.from}, time.Time.Compare)
			to := slices.MinFunc([]time.Time{call.to, outage.to}, time.Time.Compare)
			waited = max(waited, to.Sub(from))
		}
		if waited < call.mustWait {
			t.Errorf("gave up after %s of a restart, want %s: %v", waited, call.mustWait, call.err)
		} else {
			t.Logf("gave up after %s of a restart: %v", waited, call.err)
		}
	}
}
