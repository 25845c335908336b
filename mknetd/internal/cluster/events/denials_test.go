package events

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// recorded has endpoints and their flow records in memory, and takes their Events.
type recorded struct {
	Endpoints
	reporter denialReporter
	listed   []endpoint.Endpoint
	flows    map[string][]api.Flow
	sent     map[string][]string // messages by namespace
	err      error
}

func newRecorded() *recorded {
	r := &recorded{flows: map[string][]api.Flow{}, sent: map[string][]string{}}
	object := func(pod endpoint.Pod) corev1.ObjectReference { return corev1.ObjectReference{Namespace: pod.Namespace} }
	r.reporter = denialReporter{r, object, r.send, map[endpoint.Generation]*denials{}, map[string]time.Time{}}
	return r
}

func (r *recorded) Listed() []endpoint.Endpoint { return r.listed }

func (r *recorded) Flows(_ context.Context, req api.FlowRequest) (api.FlowPage, error) {
	at, _ := strconv.Atoi(req.After)
	return api.FlowPage{Flows: r.flows[req.Endpoint][at:], Next: strconv.Itoa(len(r.flows[req.Endpoint]))}, nil
}

func (r *recorded) send(_ context.Context, d *denials) error {
	if r.err == nil {
		r.sent[d.pod.Namespace] = append(r.sent[d.pod.Namespace], fmt.Sprint(d.count, d.targets))
	}
	return r.err
}

// pod returns the function that records a query of a new pod.
func (r *recorded) pod(namespace string) func(verdict, name string) {
	ep := endpoint.Endpoint{Generation: endpoint.Generation{byte(len(r.listed))}, Pod: endpoint.Pod{Namespace: namespace}}
	r.listed = append(r.listed, ep)
	return func(verdict, name string) {
		id := ep.Generation.String()
		r.flows[id] = append(r.flows[id], api.Flow{Time: time.Now(), Verdict: verdict, Protocol: api.FlowDNS, Name: name})
	}
}

func (r *recorded) run(t *testing.T, d time.Duration) {
	for range d / denialsEvery {
		time.Sleep(denialsEvery)
		if err := r.reporter.turn(t.Context()); err != nil && r.err == nil {
			t.Fatal(err)
		}
	}
}

func TestDenialsAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorded()
		ask := r.pod("loud")
		for i := range 10000 {
			if ask(api.FlowDenied, fmt.Sprintf("%s.n%d.example", strings.Repeat(`\010`, 200), i)); i%100 == 0 {
				r.run(t, denialsEvery)
			}
		}
		r.run(t, time.Minute)
		sent := r.sent["loud"]
		last := sent[len(sent)-1]
		if netlab.Contains(t, last, "10000 [", ".n0.example", ".n9999.example"); len(sent) != 6 || len(last) > 1000 {
			t.Errorf("%d calls for 50 s of denials, with %d bytes", len(sent), len(last))
		}
	})
}

func TestDenialsOfNamespacesTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorded()
		for range 100 {
			r.pod("loud")(api.FlowDenied, "example.org")
		}
		r.run(t, time.Second)
		r.pod("quiet")(api.FlowDenied, "example.org")
		if r.run(t, denialsEvery); len(r.sent["quiet"]) != 1 || len(r.sent["loud"]) != 2 {
			t.Errorf("after three turns: %v", r.sent)
		}
		r.listed, r.err = nil, errors.New("the API server is away")
		r.run(t, time.Minute)
		r.err = nil
		if r.run(t, time.Minute); len(r.sent["loud"]) != 100 || len(r.reporter.pods) > 0 {
			t.Errorf("100 ended pods have %d Events, and %d stay in memory", len(r.sent["loud"]), len(r.reporter.pods))
		}
	})
}

func TestSearchDomainsAreNoDenials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecorded()
		ask := r.pod("shop")
		for name, verdict := range map[string]string{"example.org": api.FlowAllowed, "example.net": api.FlowDenied} {
			ask(api.FlowDenied, name+".svc.cluster.local")
			netlab.Must(t, r.reporter.turn(t.Context()))
			ask(verdict, name)
		}
		if r.run(t, time.Minute); fmt.Sprint(r.sent["shop"]) != "[1 [example.net]]" {
			t.Errorf("got %q", r.sent)
		}
	})
}
