package batch

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

// Otherwise the job of an abandoned ADD could run after its undo.
func TestAbandonedJobsRunBeforeLaterOnes(t *testing.T) {
	for _, sharedRunsFail := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var done []int
			q := New(func(_ context.Context, items ...int) error {
				if items[0] == 0 {
					time.Sleep(time.Second)
				}
				if sharedRunsFail && len(items) > 1 {
					return errors.New("refused")
				}
				done = append(done, items...)
				return nil
			})
			gone, leave := context.WithCancel(t.Context())
			leave()
			for i := range 2 {
				if err := q.Do(gone, i); !errors.Is(err, context.Canceled) {
					t.Errorf("job %d: got %v, want its caller gone", i, err)
				}
				synctest.Wait()
			}
			if err := q.Do(t.Context(), 2); err != nil || !slices.Equal(done, []int{0, 1, 2}) {
				t.Errorf("shared runs fail %t: got the order %v, %v", sharedRunsFail, done, err)
			}
		})
	}
}
