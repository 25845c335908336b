package events

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// recorded has endpoints and their flow records in memory, and takes their Events.
type recorded struct {
	*eventServer
	reporter *denialReporter
	listed   []endpoint.Endpoint
	flows    map[string][]api.Flow
}

func newRecorded(t *testing.T) *recorded {
	server, writer := newEventServer(t)
	r := &recorded{eventServer: server, flows: map[string][]api.Flow{}}
	r.reporter = writer.newDenialReporter(r, r)
	return r
}

func (r *recorded) HasAllowLists() bool { return true }

func (r *recorded) Spellings(types.UID) map[string]string { return nil }

func (r *recorded) Reference(pod endpoint.Pod) corev1.ObjectReference {
	return podReference(pod.Namespace, pod.Name)
}

func (r *recorded) Listed() []endpoint.Endpoint { return r.listed }

func (r *recorded) Flows(_ context.Context, req api.FlowRequest) (api.FlowPage, error) {
	at, _ := strconv.Atoi(req.After)
	return api.FlowPage{Flows: r.flows[req.Endpoint][at:], Next: strconv.Itoa(len(r.flows[req.Endpoint]))}, nil
}

// pod returns the function that records a query of a new pod. Pods are named by their number.
func (r *recorded) pod(namespace string) func(verdict, name string) {
	ep := endpoint.Endpoint{
		Generation: endpoint.Generation{byte(len(r.listed))},
		Pod:        endpoint.Pod{Namespace: namespace, Name: strconv.Itoa(len(r.listed))},
	}
	r.listed = append(r.listed, ep)
	return func(verdict, name string) {
		f := api.Flow{Time: time.Now(), Verdict: verdict, Protocol: api.FlowDNS, Name: name}
		if verdict == api.FlowAudited {
			f.Verdict = api.FlowAllowed
			f.Note = api.FlowAudited
		}
		id := ep.Generation.String()
		r.flows[id] = append(r.flows[id], f)
	}
}

func (r *recorded) run(t *testing.T, d time.Duration) {
	for range d / denialsEvery {
		time.Sleep(denialsEvery)
		r.reporter.turn(t.Context())
	}
}

// retry asks for the denied names in turn, one in 5 s.
func (r *recorded) retry(t *testing.T, ask func(verdict, name string), d time.Duration, names ...string) {
	const pause = 5 * time.Second
	for i := range int(d / pause) {
		ask(api.FlowDenied, names[i%len(names)])
		r.run(t, pause)
	}
}

func TestRetriesBackOffAndHideNoNews(t *testing.T) {
	for _, count := range []int{1, 20, 1000} {
		synctest.Test(t, func(t *testing.T) {
			var names []string
			for i := range count {
				names = append(names, fmt.Sprintf("n%d.example", i))
			}
			r := newRecorded(t)
			ask := r.pod("shop")
			r.retry(t, ask, time.Hour, names...)
			r.wantCalls(t, 12, 25+12)

			ask(api.FlowDenied, "new.example")
			go r.reporter.ReportFaults(t.Context(), func() Findings { return findings(faultOf("shop", "0", "closed")) })
			r.run(t, denialsOfPodEvery)
			r.wantEvents(t, 1, "NotEnforced")
			if count == 1000 { // each name was news
				r.run(t, 2*refillEvery)
			}
			r.wantEvents(t, 1, "new.example;")
			r.wantEvents(t, 1, "EgressDenied 721 ")
		})
	}
}

func TestDenialsAreBounded(t *testing.T) {
	for _, verdict := range []string{api.FlowDenied, api.FlowAudited} {
		synctest.Test(t, func(t *testing.T) {
			r := newRecorded(t)
			ask := r.pod("loud")
			for i := range 1000 {
				ask(verdict, fmt.Sprintf("%s.n%d.example", strings.Repeat(`\010`, 200), i))
				if i%10 == 0 {
					r.run(t, denialsEvery)
				}
			}
			r.run(t, time.Minute)
			r.wantCalls(t, 6, 7)
			for _, words := range []string{" 1000 ", ".n0.example", ".n999.example;"} {
				r.wantEvents(t, 1, words)
			}
		})
	}
}

func TestDenialsOfNamespacesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorded(t)
		for range 100 {
			r.pod("loud")(api.FlowDenied, "example.org")
		}
		r.run(t, time.Second)
		r.pod("quiet")(api.FlowDenied, "example.org")
		r.run(t, denialsEvery)
		r.wantEvents(t, 1, "quiet")
		r.wantEvents(t, 2, "loud")

		r.listed = nil
		r.fail(noReply)
		r.run(t, time.Minute)
		r.fail(0)
		r.run(t, time.Minute)
		r.wantEvents(t, 100, "loud")
		if len(r.reporter.pods) > 0 {
			t.Errorf("%d ended pods stay in memory", len(r.reporter.pods))
		}
	})
}

func TestEventsNameOnlyWhatTheListLacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorded(t)
		ask := r.pod("shop")
		for name, verdict := range map[string]string{"example.org": api.FlowAllowed, "example.net": api.FlowDenied} {
			ask(api.FlowDenied, name+".svc.cluster.local")
			r.reporter.turn(t.Context())
			ask(verdict, name)
		}
		ask(api.FlowAudited, "example.com")
		r.run(t, time.Minute)
		r.wantEvents(t, 1, "EgressDenied 1 denied: example.net;")
		r.wantEvents(t, 1, "EgressAudited 1 would be denied: example.com;")
	})
}
