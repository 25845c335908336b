package batch

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// The jobs that come during a run share the next one, and only the bad one fails.
func TestJobsShareARun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bad := errors.New("bad")
		var runs []int // jobs in each
		first := make(chan struct{})
		q := New(func(_ context.Context, items ...int) error {
			if len(runs) == 0 {
				<-first
			}
			runs = append(runs, len(items))
			if slices.Contains(items, 3) {
				return bad
			}
			return nil
		})
		for i := range 4 {
			go func() {
				if err := q.Do(t.Context(), i); errors.Is(err, bad) != (i == 3) {
					t.Errorf("job %d: %v", i, err)
				}
			}()
			synctest.Wait()
		}
		close(first)
		synctest.Wait()
		if want := []int{1, 3, 1, 1, 1}; !slices.Equal(runs, want) {
			t.Errorf("jobs in each run: %v, want %v", runs, want)
		}
	})
}

// A run ends early if no caller waits for it, and the queue goes on.
func TestCallersLeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		runs := 0
		q := New(func(ctx context.Context, _ ...int) error {
			if runs++; runs == 1 {
				<-ctx.Done()
			}
			return context.Cause(ctx)
		})
		ctx, leave := context.WithCancel(t.Context())
		for i := range 2 {
			go func() {
				if err := q.Do(ctx, i); !errors.Is(err, context.Canceled) {
					t.Error(err)
				}
			}()
			synctest.Wait()
		}
		leave()
		if err := q.Do(t.Context(), 2); err != nil {
			t.Error(err)
		}
	})
}

func TestRunWaitsForExpectedJobs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const runTime = 10 * time.Millisecond
		jobs := 0 // of the last run
		q := New(func(_ context.Context, items ...int) error {
			time.Sleep(runTime)
			jobs = len(items)
			return nil
		})
		step := func(name string, wantWait time.Duration, wantJobs int, other func(context.Context, func())) {
			if other != nil {
				ctx, over := q.Expect(t.Context())
				defer over()
				time.AfterFunc(2*runTime, func() { other(ctx, over) })
			}
			ctx, over := q.Expect(t.Context())
			defer over()
			began := time.Now()
			err := q.Do(ctx, 0)
			if waited := time.Since(began) - runTime; err != nil || waited != wantWait || jobs != wantJobs {
				t.Errorf("%s: waited %s for a run of %d (%v), want %s and %d", name, waited, jobs, err, wantWait, wantJobs)
			}
			synctest.Wait()
		}
		step("the first", 0, 1, nil)
		step("alone", 0, 1, nil)
		step("another comes", 2*runTime, 2, func(ctx context.Context, _ func()) { _ = q.Do(ctx, 1) })
		step("another fails before", 2*runTime, 1, func(_ context.Context, over func()) { over() })
		step("another hangs", waitRuns*runTime, 1, func(context.Context, func()) {})
	})
}
