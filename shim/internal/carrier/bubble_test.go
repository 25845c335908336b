package carrier

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"mknet/internal/link/watch"
	"mknet/shim/internal/binding"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func runBubble(t *testing.T, name string, test func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, test) })
}

func equal[T comparable](t *testing.T, what string, got, want T) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %+v, want %+v", what, got, want)
	}
}

func between(t *testing.T, what string, got, least, most time.Duration) {
	t.Helper()
	if got < least || got > most {
		t.Errorf("%s: got %s, want %s to %s", what, got, least, most)
	}
}

// timedDaemon plays mknetd in a bubble, and notes the time of each reading of the endpoint and of each report.
type timedDaemon struct {
	daemon
	began   time.Time
	hangs   bool
	offline api.Offline
	calls   []time.Duration
}

// newTimed returns a shim that does not run, and its mknetd.
func newTimed() (*Carrier, *timedDaemon) {
	d := &timedDaemon{began: time.Now()}
	d.ep = record(endpoint.Generation{1})
	d.ep.Binding = &endpoint.Binding{Sandbox: testSandbox}
	request := binding.Request{Select: api.Selector{Generation: d.ep.Generation}, Sandbox: testSandbox}
	c := New(Config{Daemon: d, Figures: d, Request: request, Tokens: new(Tokens), Log: slog.New(slog.DiscardHandler)})
	c.binding = &binding.Binding{Endpoint: d.ep}
	return c, d
}

func (d *timedDaemon) GetEndpoint(ctx context.Context, gen endpoint.Generation) (endpoint.Endpoint, error) {
	d.mu.Lock()
	d.calls = append(d.calls, time.Since(d.began))
	d.mu.Unlock()
	if d.hangs {
		<-ctx.Done()
		return endpoint.Endpoint{}, unreachable
	}
	return d.daemon.GetEndpoint(ctx, gen)
}

func (d *timedDaemon) ReportCounters(ctx context.Context, gen endpoint.Generation, _ api.CountersReport) error {
	_, err := d.GetEndpoint(ctx, gen)
	return err
}

func (d *timedDaemon) Counters(context.Context, endpoint.Generation) (api.CountersReply, error) {
	return api.CountersReply{Offline: d.offline}, nil
}

func (d *timedDaemon) expectCalls(t *testing.T, want ...time.Duration) {
	t.Helper()
	synctest.Wait()
	d.mu.Lock()
	defer d.mu.Unlock()
	equal(t, "times of the calls", fmt.Sprint(d.calls), fmt.Sprint(want))
}

// notices returns a Config.Watch that passes on the notices of a channel.
func notices(from <-chan watch.Notice) func(context.Context, endpoint.Generation, func(watch.Notice)) error {
	return func(ctx context.Context, _ endpoint.Generation, got func(watch.Notice)) error {
		for {
			select {
			case notice := <-from:
				got(notice)
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}
}
