package events

import (
	"fmt"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"mknet/mknetd/internal/optional/cluster/compiler"
)

func faultOf(namespace, pod, message string) compiler.Fault {
	return compiler.Fault{Object: podReference(namespace, pod), Message: message}
}

func findings(faults ...compiler.Fault) Findings {
	found := Findings{Faults: map[compiler.Fault]bool{}}
	for _, f := range faults {
		found.Faults[f] = true
	}
	return found
}

func TestOnlyUnansweredEventsAreRepeated(t *testing.T) {
	for _, c := range []struct{ failure, tries, renewedFaults int }{
		{http.StatusForbidden, 1, 0},
		{http.StatusNotFound, 1, 0},
		{http.StatusUnprocessableEntity, 1, 0},
		{http.StatusTooManyRequests, 1, 1},
		{http.StatusServiceUnavailable, 1, 1},
		{noReply, 12, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			r := newRecorded(t)
			r.fail(c.failure)
			found := findings(faultOf("a", "faulty", "closed"))
			found.Notices = map[compiler.Notice]corev1.ObjectReference{{Message: "wide"}: podReference("b", "wide")}
			go r.reporter.ReportFaults(t.Context(), func() Findings { return found })
			r.retry(t, r.pod("c"), 4*time.Minute, "example.org")
			r.wantCalls(t, 3*c.tries, 3*c.tries)

			r.fail(0)
			r.run(t, 5*time.Minute)
			r.wantEvents(t, c.renewedFaults, "NotEnforced")
		})
	}
}

func TestChangingFaultBacksOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, w := newEventServer(t)
		go w.ReportFaults(t.Context(), func() Findings { return findings(faultOf("a", "box", time.Now().String())) })
		time.Sleep(61 * time.Minute)
		s.wantCalls(t, 25+12, 25+12)
	})
}

func TestFaultsOfNamespacesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, w := newEventServer(t)
		found := findings(faultOf("quiet", "box", "closed"))
		for i := range 110 {
			found.Faults[faultOf("loud", fmt.Sprint(i), "closed")] = true
		}
		go w.ReportFaults(t.Context(), func() Findings { return found })
		time.Sleep(time.Second)
		s.wantEvents(t, 1, "quiet")
		time.Sleep(time.Minute)
		s.wantEvents(t, 110, "loud")
		time.Sleep(faultRenewal)
		s.wantCalls(t, 222, 222)
	})
}

func TestOnlyALastingLossOfTheResolverIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, w := newEventServer(t)
		start := time.Now()
		go w.ReportFaults(t.Context(), func() Findings {
			found := findings()
			restarts := time.Since(start)%(15*time.Second) < 9*time.Second
			found.ResolverIsGone = restarts || time.Since(start) > time.Minute
			found.WithoutResolver = []compiler.Fault{faultOf("a", "box", "no resolver")}
			return found
		})
		time.Sleep(time.Minute)
		s.wantCalls(t, 0, 0)
		time.Sleep(12 * time.Second)
		s.wantEvents(t, 1, "no resolver")
	})
}
