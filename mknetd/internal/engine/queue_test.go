package engine

import (
	"testing"
	"testing/synctest"
	"time"

	"mknet/spec/endpoint"
)

func TestQueueRepairsOnlyReadyEndpointsAndOnlyWithAudits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		st := emptyStore(t)
		ready := addRecord(t, st, endpoint.Endpoint{}).Generation
		unfinished := addRecord(t, st, endpoint.Endpoint{State: endpoint.Allocating}).Generation
		on := emptyQueue(t, st, time.Minute)
		off := emptyQueue(t, st, 0)
		for _, gen := range []endpoint.Generation{ready, unfinished, endpoint.NewGeneration(), ready} {
			on.addIfReady(gen)
			off.addIfReady(gen)
		}
		wantQueued(t, on, 0, ready)
		off.AddAll()
		wantQueued(t, off, time.Minute, sharedObjects)
	})
}
