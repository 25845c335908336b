package child

import (
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"mknet/internal/job"
)

func TestTokenIsHiddenAcrossWrites(t *testing.T) {
	const text = "mmknet.token=09af quiet mknet.tokens=12 mknet.mknet.token=ff\r\nabc # "
	const want = "mmknet.token=HIDDEN quiet mknet.tokens=12 mknet.mknet.token=HIDDEN\r\nabc # "
	for size := 1; size <= len(text); size++ {
		var got strings.Builder
		filter := &tokenFilter{to: &got}
		for part := range slices.Chunk([]byte(text), size) {
			if n, err := filter.Write(part); n != len(part) || err != nil {
				t.Fatalf("Write(%q) = %d, %v", part, n, err)
			}
		}
		if got.String() != want {
			t.Errorf("writes of %d bytes give %q, want %q", size, got.String(), want)
		}
	}
}

func mustClaim(t *testing.T, dir string, id int) *claim {
	t.Helper()
	c, err := claimInstance(dir, id)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

func TestInstanceHasOneClaim(t *testing.T) {
	dir := t.TempDir() + "/claims"
	first := mustClaim(t, dir, 2)
	mustClaim(t, dir, 3).release()
	if _, err := claimInstance(dir, 2); !errors.Is(err, errInstanceTaken) {
		t.Errorf("a second claim gives %v, want %v", err, errInstanceTaken)
	}
	first.release()
	mustClaim(t, dir, 2).release()
}

func TestLoadsPassOnlyAStuckHolder(t *testing.T) {
	for loadTime, want := range map[time.Duration]bool{turnPatience * 2 / 3: false, 2 * turnPatience: true} {
		synctest.Test(t, func(t *testing.T) {
			dir := t.TempDir() + "/claims"
			var loading atomic.Int32
			var overlap atomic.Bool
			var runs sync.WaitGroup
			for id := 1; id <= 3; id++ {
				c := mustClaim(t, dir, id)
				runs.Go(func() {
					defer c.release()
					endTurn, err := c.awaitTurn(t.Context(), func() {})
					if err != nil {
						t.Error(err)
						return
					}
					defer endTurn()
					together := loading.Add(1)
					overlap.CompareAndSwap(false, together > 1)
					time.Sleep(loadTime)
					loading.Add(-1)
				})
			}
			runs.Wait()
			if got := overlap.Load(); got != want {
				t.Errorf("loads of %s overlap: %t, want %t", loadTime, got, want)
			}
		})
	}
}

// stuckMachine cannot clean up.
type stuckMachine struct {
	Machine
	err error
}

func (m stuckMachine) stop(bool) error { return m.err }

func TestFailedCleanupIsAWarning(t *testing.T) {
	cause := errors.New("it is stuck")
	var messages strings.Builder
	var reported error
	b := &boot{result: &job.Result{}, Config: Config{
		Machine:       stuckMachine{err: cause},
		Messages:      &messages,
		CleanupFailed: func(err error) { reported = err },
	}}
	err := b.stopMachine()
	if err != nil || !errors.Is(reported, cause) || !strings.Contains(messages.String(), cause.Error()) {
		t.Errorf("got the error %v, the call with %v, and the messages %q", err, reported, messages.String())
	}
}
