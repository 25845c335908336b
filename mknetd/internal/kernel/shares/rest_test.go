package shares

import (
	"net/netip"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"mknet/internal/wakeup"
)

// fakeRecords counts the Keeper's turns.
type fakeRecords struct {
	endpoints, turns atomic.Int64
	due              wakeup.Signal
}

func (r *fakeRecords) Count() int {
	r.turns.Add(1)
	return int(r.endpoints.Load())
}

func (r *fakeRecords) Notify(due wakeup.Signal) {
	r.due = due
	due.Send()
}

func TestKeeperLiftsItsRestrictionsBeforeItRests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var k Keeper
		k.status.Store(&Status{Restrictions: []Restriction{{Active: true}}})
		records := new(fakeRecords)
		go k.Run(t.Context(), Config{Ports: 100, Records: records, Endpoints: func() [][]netip.Addr { return nil }})
		turnsIn := func(pause time.Duration) int64 {
			time.Sleep(pause)
			synctest.Wait()
			return records.turns.Swap(0)
		}
		if turns := turnsIn(time.Hour); turns != 2 || len(k.Status().Restrictions) > 0 {
			t.Errorf("without endpoints: got %d turns and %+v, want 2 and no restriction", turns, k.Status())
		}
		records.endpoints.Store(1)
		records.due.Send()
		if turns := turnsIn(10 * pollEvery); turns < 9 {
			t.Errorf("with an endpoint: got %d turns in 10 periods", turns)
		}
	})
}
