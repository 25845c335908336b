package trace

import (
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/api"
)

func TestVerdict(t *testing.T) {
	drop := []hop{{Outcome: api.Dropped, Object: "eBPF host_egress", Why: "sg drop"}}
	shim := []hop{{Outcome: api.Passes, Object: "mk-shim"}}
	at := func(p progress) leg { return leg{progress: p} }
	for _, c := range []struct {
		name string
		way  way
		want string // the beginning of "verdict: because"
		hops int
	}{
		{"nothing seen", way{}, "unknown: no program and no rule", 0},
		{"nothing seen, and reports lost", way{lost: true}, "unknown: incomplete", 1},
		{"no end", way{packet: at(routed), job: job{lastHops: shim}}, "unknown: incomplete: the packet was last seen after", 0},
		{"no end at the route lookup", way{packet: at(routing)}, "unknown: incomplete: the packet was last seen at the route", 0},
		{"no end of the answer", way{packet: at(through), answer: at(arrived)}, "unknown: incomplete: the answer was last seen before", 0},
		{"no answer", way{packet: at(through), job: job{lastHops: shim}}, "passes: this node lets the packet pass, but no answer", 1},
		{"no answer, and reports lost", way{packet: at(through), lost: true}, "unknown: incomplete", 1},
		{"an answer, and reports lost", way{packet: at(through), answer: at(delivered), lost: true}, "passes: 192.0.2.1 answers", 1},
		{"a router's error", way{packet: at(through), echo: echo{err: unix.EHOSTUNREACH}}, "passes: this node lets the packet pass, but an ICMP error", 0},
		{
			"a RST of a rule",
			way{packet: at(routed), answer: at(delivered), hops: drop, echo: echo{err: unix.ECONNREFUSED}},
			"dropped: eBPF", 1,
		},
		{"a RST of an unseen rule", way{legacy: true, packet: at(routed), answer: at(delivered), echo: echo{err: unix.ECONNREFUSED}}, "unknown: incomplete", 0},
		{
			"another packet is dropped",
			way{packet: at(through), hops: drop, echo: echo{text: "connected"}},
			"passes: 192.0.2.1 answers: connected", 1,
		},
		{
			"a private address",
			way{hops: drop, egressDenied: true, job: job{closedPrivate: true}},
			"dropped: eBPF host_egress: sg drop. 192.0.2.1 is a private address", 1,
		},
	} {
		c.way.To = netip.MustParseAddr("192.0.2.1")
		got := c.way.reply()
		if !strings.HasPrefix(string(got.Verdict)+": "+got.Because, c.want) || len(got.Stations) != c.hops {
			t.Errorf("%s: %+v, want %q with %d hops", c.name, got, c.want, c.hops)
		}
	}
}

// Legacy iptables counts the packets of all flows.
func TestCountedDropOfAnotherFlow(t *testing.T) {
	for reached, want := range map[progress]api.Outcome{routed: api.Dropped, through: api.Passes} {
		w := way{legacy: true, packet: leg{progress: reached}}
		w.count("iptables", nil, map[legacyRule]uint64{{"security", "MKNET-TO", "-j DROP"}: 1})
		if got := w.reply(); got.Verdict != want {
			t.Errorf("a packet with progress %d: %+v, want %s", reached, got, want)
		}
	}
}

// Programs and rules report on two queues, so their hops come in any order.
func TestDropIsTheLastStation(t *testing.T) {
	w := way{hops: []hop{
		{Outcome: api.Passes, Kind: api.HopEBPF, Program: "to_container", Object: "eBPF to_container", Answer: true},
		{Outcome: api.Dropped, Kind: api.HopNFTables, Family: "ip", Table: "mknet", Chain: "denied"},
		{Outcome: api.Dropped, Object: "eBPF host_egress"},
		{Outcome: api.Passes, Object: "iptables mangle PREROUTING"},
		{Outcome: api.Passes, Kind: api.HopEBPF, Program: "from_container", Object: "eBPF from_container"},
	}}
	var got []string
	for _, s := range w.reply().Stations {
		got = append(got, s.Object)
	}
	const want = "eBPF from_container, iptables mangle PREROUTING, eBPF host_egress, nft ip mknet denied, eBPF to_container"
	if strings.Join(got, ", ") != want {
		t.Errorf("got %q, want %s", got, want)
	}
}
