package events

import (
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"mknet/spec/endpoint"
)

// floodUntil has a pod and another endpoint, which both flood until that time.
type floodUntil time.Time

func (f floodUntil) BeyondQueryRate(within time.Duration) ([]endpoint.Endpoint, int) {
	if time.Since(time.Time(f)) > within {
		return nil, 70
	}
	return []endpoint.Endpoint{{}, {Generation: endpoint.Generation{1}, Pod: endpoint.Pod{UID: "1"}}}, 70
}

func reportFlood(t *testing.T, w *Writer, duration time.Duration) {
	object := func(endpoint.Pod) corev1.ObjectReference { return corev1.ObjectReference{Kind: "Pod"} }
	go w.ReportQueryLimit(t.Context(), floodUntil(time.Now().Add(duration)), object)
}

func TestShortFloodIsToldAfterAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, w := newEventServer(t)
		s.fail(noReply)
		reportFlood(t, w, time.Second)
		time.Sleep(5 * time.Second)
		s.fail(0)
		time.Sleep(time.Hour)
		s.wantEvents(t, 1, "DNSRateLimited 1 DNS queries beyond 70 a second")
		s.wantCalls(t, 2, 2)
	})
}

func TestLongFloodBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, w := newEventServer(t)
		reportFlood(t, w, time.Hour)
		time.Sleep(time.Hour)
		s.wantEvents(t, 1, "names.rate")
		s.wantCalls(t, 12, 12+burstOfObject-int(repetition))
	})
}
