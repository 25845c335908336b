package agent

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"mknet/spec/endpoint"
	"mknet/spec/pump"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

// configured returns an agent between its handshake and its session.
func configured(t *testing.T) (*Agent, *attachment, pump.LinkConfig) {
	suite.Root(t)
	removeDevice(t)
	a := New(func(endpoint.DNS) {}, false, slog.New(slog.DiscardHandler))
	t.Cleanup(func() { netlab.Must(t, a.Close()) })
	cfg := new(primary).offer()
	_, err := a.Configure(t.Context(), cfg)
	netlab.Must(t, err)
	return a, a.links[cfg.Link], cfg
}

// onLine is a log that calls itself for each line.
type onLine func()

func (f onLine) Write(line []byte) (int, error) {
	f()
	return len(line), nil
}

// No event announces the damage. The first repair sets the MTU, and then fails at the other route.
func TestEarlyDamageIsRepairedAtTheSecondAttempt(t *testing.T) {
	a, at, cfg := configured(t)
	netlab.Run(t, "sh", "-ec", "ip link set mkn0 mtu 1300; ip link set lo up; ip route replace default dev lo")
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	repairs := 0
	a.log = slog.New(slog.NewTextHandler(onLine(func() {
		repairs++
		if repairs == 1 {
			netlab.Run(t, "ip", "route", "del", "default", "dev", "lo")
			return
		}
		cancel()
	}), nil))
	netlab.Must(t, a.keepLink(ctx, at, at.dev, cfg))
	netlab.Contains(t, netlab.Run(t, "ip", "route"), "default via 172.30.0.1 dev mkn0")
}

func TestExitStatusWaitsForTheLastPackets(t *testing.T) {
	_, at, _ := configured(t)
	at.running = true
	expectDelay := func(want time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			a := New(nil, false, nil)
			a.links[primaryLink] = at
			began := time.Now()
			go a.ReportExit(t.Context(), 0, func() bool { return true })
			<-a.exited.Done()
			if got := time.Since(began); got != want {
				t.Errorf("the session ends after %s, want %s", got, want)
			}
		})
	}
	expectDelay(flushInterval)
	conn, err := net.Dial("udp", "172.30.0.1:9")
	netlab.Must(t, err)
	defer conn.Close()
	_, err = conn.Write([]byte("no pump reads this"))
	netlab.Must(t, err)
	expectDelay(flushPatience)
}
