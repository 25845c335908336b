package engine

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"mknet/internal/linux/procsys"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/metrics"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// resetHost notes repairs of forwarding, and makes none.
type resetHost struct {
	callLog
	err error
}

func (h *resetHost) HasIPv6() bool { return false }

func (h *resetHost) AllUplinks(endpoint.Family) []string { return []string{"up0"} }

func (h *resetHost) EnsureRules(context.Context, []endpoint.Endpoint) ([]endpoint.Fault, error) {
	h.note("rules")
	return nil, h.err
}

func (h *resetHost) ForwardAgain(_ endpoint.Family, ep endpoint.Endpoint) error {
	h.note(ep.HostLink)
	return nil
}

func TestForwardingRepairPausesAfterAnError(t *testing.T) {
	netlab.Clean(t)
	netlab.Run(t, "ip", "link", "add", "up0", "type", "veth", "peer", "name", "pod0")
	t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", "up0") })
	synctest.Test(t, func(t *testing.T) {
		st := emptyStore(t)
		ep := endpoint.Endpoint{HostLink: "pod0", Address: netip.MustParseAddr("10.9.0.2")}
		addRecord(t, st, ep)
		ep.State = endpoint.Allocating
		addRecord(t, st, ep)
		h := &resetHost{err: errFake}
		r := &forwardingRepair{
			family: endpoint.IPv4,
			log:    quiet,
			store:  st,
			counts: metrics.NewCounts(),
			queue:  h,
			host:   h,
			links:  h,
		}
		check := func(uplink, pod string, want ...string) {
			t.Helper()
			netlab.Must(t, procsys.Write(links.ForwardingSysctl(endpoint.IPv4, "up0"), uplink))
			netlab.Must(t, procsys.Write(links.ForwardingSysctl(endpoint.IPv4, "pod0"), pod))
			r.check(t.Context())
			h.want(t, "uplink "+uplink+", pod "+pod, want...)
		}
		check("1", "1")
		check("1", "0", "pod0")
		check("0", "0", "rules", "pod0", "queue shared")
		time.Sleep(maxRetry - time.Second)
		check("0", "0")
		time.Sleep(time.Second)
		check("0", "1", "rules", "queue shared")
	})
}

// noPrograms stands for the eBPF programs.
type noPrograms struct{}

func (noPrograms) EnableIPv6() error { return nil }

func (noPrograms) DescribeHost() error { return nil }

func TestLateStartOfIPv6EndsTheRestOfItsRepair(t *testing.T) {
	e := kernelEngine(t, func(string, string) {})
	r := e.newForwardingRepair(endpoint.IPv6)
	if r.mustPoll() || len(r.due) > 0 {
		t.Fatal("the repair must rest while IPv6 is off")
	}
	netlab.Must(t, e.host.EnsureIPv6(t.Context(), noPrograms{}))
	if !r.mustPoll() || len(r.due) == 0 {
		t.Error("the repair still rests although IPv6 is on")
	}
}
