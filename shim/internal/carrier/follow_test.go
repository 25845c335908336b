package carrier

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"mknet/internal/link/idle"
	"mknet/internal/link/watch"
	"mknet/internal/wakeup"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

// woken takes the shim's signals, and returns their names.
func woken(c *Carrier) string {
	synctest.Wait()
	var names []string
	for name, signal := range map[string]wakeup.Signal{"dns": c.changed, "ping": c.idle.Ping, "report": c.idle.Report} {
		if len(signal) > 0 {
			<-signal
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// The bytes are those of spec/api.md. `mknetd endpoints` causes an a.
func TestNoticesWakeAnIdleShim(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, d := newTimed()
		sent := make(chan watch.Notice)
		c.cfg.Watch = notices(sent)
		defer c.followDaemon(t.Context(), d.ep.Generation)()
		for range 2 {
			for notice, want := range map[watch.Notice]string{'a': "ping report", 'b': "", 'c': "dns report"} {
				time.Sleep(time.Hour)
				equal(t, "without a notice", woken(c), "")
				sent <- notice
				equal(t, "notice "+string(notice), woken(c), want)
			}
		}
	})
}

func TestShimPollsWithoutNotices(t *testing.T) {
	refuse := func(context.Context, endpoint.Generation, func(watch.Notice)) error { return unreachable }
	for name, edit := range map[string]func(*Carrier){
		"no socket":  func(*Carrier) {},
		"old mknetd": func(c *Carrier) { c.cfg.Watch = refuse },
		"the connection may be a successor's": func(c *Carrier) {
			c.cfg.Watch = notices(nil)
			c.revoked.Store(true)
		},
	} {
		runBubble(t, name, func(t *testing.T) {
			c, d := newTimed()
			edit(c)
			defer c.followDaemon(t.Context(), d.ep.Generation)()
			for range 50 {
				began := time.Now()
				select {
				case <-c.changed:
				case <-time.After(2 * followAgain):
				}
				between(t, "pause", time.Since(began), followAgain/2, followAgain)
				equal(t, "poll", woken(c), "ping report")
			}
		})
	}
}

// shim/pump tests what a signal does. With the longest keepalive time, the pump takes none for two minutes.
func TestPumpHasTheShimsSignals(t *testing.T) {
	c := newChild(t)
	c.serve()
	s := start(t, newDaemon(t), c, func(cfg *Config) {
		cfg.Keepalive = pump.MaxKeepalive
		cfg.Watch = notices(nil)
	})
	c.ping(t)
	equal(t, "rest", s.idle.Rest, idle.ShimRest)
	equal(t, "signals after a packet", len(s.idle.Ping), 1)
	s.stop(t)
}
