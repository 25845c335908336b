package datapath

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
)

// told returns the trace's events when n packets have ended.
func told(t *testing.T, tr *Trace, n int) []TraceEvent {
	t.Helper()
	var out []TraceEvent
	deadline := time.After(patience)
	for n > 0 {
		select {
		case ev := <-tr.Events():
			out = append(out, ev)
			if ev.Reason >= policy.Redirected {
				n--
			}
		case <-deadline:
			t.Fatalf("no further event after %s", short(out))
		}
	}
	return out
}

// short formats events, for example "entered egress:208 egress:300/0 501-peer".
func short(list []TraceEvent) string {
	var words []string
	for _, ev := range list {
		w := fmt.Sprint(uint16(ev.Reason))
		if ev.Point != 0 {
			w = ev.Point.String()[:2] + ":" + w
		}
		if ev.Rule >= 0 {
			w += fmt.Sprintf("/%d", ev.Rule)
		}
		if ev.Reason >= policy.Redirected {
			w += "-" + ev.Outcome.String()
		}
		if ev.Reason == policy.Entered && ev.Reply {
			w += "-reply"
		}
		words = append(words, w)
	}
	return strings.Join(words, " ")
}

// quiet checks that there are no earlier events. It sends a packet of its own, which
// must be the first in the trace.
func quiet(t *testing.T, tr *Trace) {
	t.Helper()
	select {
	case ev := <-tr.Events():
		t.Errorf("was told %s", short([]TraceEvent{ev}))
	default:
	}
}

func startTrace(t *testing.T, d *Datapath, f TraceFilter) *Trace {
	t.Helper()
	tr, err := d.Trace(f, time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := tr.Close(); err != nil {
			t.Error(err)
		}
	})
	return tr
}

// A trace of live traffic shows each step with its rule, and only packets of its own
// flow.
func TestTraceNamesTheDrop(t *testing.T) {
	netlab.Clean(t)
	d := open(t, Config{})
	named := func(name string, stackOnly bool) func(*endpoint.Endpoint) {
		return func(ep *endpoint.Endpoint) {
			if ep.ContainerID = name; stackOnly {
				ep.Bandwidth = &endpoint.Bandwidth{IngressRate: 1e9, IngressBurst: 1e8}
			}
		}
	}
	a, b := startPodAs(t, d, 10, 1500, named("ep0", false)), startPodAs(t, d, 20, 1500, named("ep1", false))
	c := startPodAs(t, d, 30, 1500, named("ep2", true))
	l := livePolicy(t, d, a, b, c)
	l.apply(documents(t, `
			acl wall {egress: [{priority: 5, action: deny, protocol: udp, ports: [{port: 53}]}, {priority: 6, action: allow}]}
			sg server {ingress: [{protocol: tcp, ports: [{port: 22}]}, {protocol: udp, ports: [{port: 7}]}]}
			at wall {networkACLRef: {name: wall}, subnets: [10.9.0.10/32]}
			at server {securityGroupRefs: [{name: server}], endpoints: [{name: ep1}]}`))
	send := func(from, to *livePod, sport, dport uint16) {
		from.inject(t, from.frame(ipv4{dst: to.Address, proto: protoUDP, payload: udp(sport, dport)}))
	}
	noise := func() { send(a, b, 1, 8); send(a, c, 1, 7); send(b, a, 8, 8) }
	for _, x := range []struct {
		name string
		to   *livePod
		port uint16
		send func()
		ends int
		want string
	}{
		{
			"allowed and redirected", b, 7, func() { send(a, b, 40, 7) }, 1,
			"100 eg:208 eg:300/1 in:208 in:302/1 501-peer",
		},
		{"known", b, 7, func() { send(a, b, 40, 7) }, 1, "100 eg:209 in:209 501-peer"},
		{"its reply", b, 7, func() { send(b, a, 7, 40) }, 1, "100-reply eg:209 in:209 501-peer"},
		{"denied by the ACL", b, 53, func() { send(a, b, 40, 53) }, 1, "100 eg:208 eg:301/0 503-drop-acl"},
		{"denied by the groups", b, 9, func() { send(a, b, 40, 9) }, 1, "100 eg:208 eg:300/1 in:208 in:303 503-drop-group"},
		{"by the host stack", c, 9, func() { send(a, c, 40, 9) }, 4, "100 502-stack 100 eg:208 eg:300/1 502-stack 100 in:312 504-delivered 100 504-delivered"},
		{"of another's address", b, 9, func() {
			a.inject(t, a.frame(ipv4{src: c.Address, dst: b.Address, proto: protoUDP, payload: udp(40, 9)}))
		}, 1, "100 503-drop-address"},
	} {
		from := a.Address
		if x.name == "of another's address" {
			from = c.Address
		}
		tr := startTrace(t, d, TraceFilter{From: from, To: x.to.Address, Protocol: protoUDP, Port: x.port})
		noise()
		x.send()
		got := told(t, tr, x.ends)
		if short(got) != x.want {
			t.Errorf("%s:\n got %s\nwant %s", x.name, short(got), x.want)
		}
		for _, ev := range got {
			if ev.Began == 0 || ev.Hook == "" {
				t.Errorf("%s: %+v", x.name, ev)
			}
		}
		noise()
		if err := tr.Close(); err != nil {
			t.Error(err)
		}
		for ev := range tr.Events() {
			t.Errorf("%s: was also told %s", x.name, short([]TraceEvent{ev}))
		}
	}
}

// Traces show packets of children, and later fragments with the ports of the first.
func TestTraceOfChildrenAndFragments(t *testing.T) { inEachFamily(t, testTraceOfChildrenAndFragments) }

func testTraceOfChildrenAndFragments(t *testing.T, cfg Config) {
	l := newPolicyLab(t, cfg, endpoint.Multikernel, "10.9.0.10", "10.9.0.20")
	l.apply(documents(t, "sg g {ingress: [{protocol: udp}]}\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: ep0}]}"))
	self, peer := l.eps[0].Address, netip.MustParseAddr(peerAddr)
	udpTrace := startTrace(t, l.d, TraceFilter{To: l.onWire(self), Protocol: protoUDP, Port: 53})
	in := func(p ipv4) { p.src, p.dst = peer, self; l.pass(policy.Ingress, 0, p) }
	in(ipv4{proto: protoUDP, id: 7, frag: 0x2000, payload: udp(1, 53, make([]byte, 16)...)})
	in(ipv4{proto: protoUDP, id: 7, frag: 3, payload: make([]byte, 16)})
	in(ipv4{proto: protoUDP, id: 8, frag: 3, payload: make([]byte, 16)}) // its first fragment is missing
	if got, want := short(told(t, udpTrace, 2)), "100 in:208 in:302/0 504-delivered 100 in:209 504-delivered"; got != want {
		t.Errorf("fragments:\n got %s\nwant %s", got, want)
	}
	quiet(t, udpTrace)
	tcpTrace := startTrace(t, l.d, TraceFilter{From: l.onWire(self), Protocol: protoTCP})
	l.out(peerAddr, protoTCP, tcp(5, 80, synFlag))
	in(ipv4{proto: protoTCP, payload: tcp(80, 5, synFlag|ackFlag)})
	got := told(t, tcpTrace, 2)
	if want := "100 eg:208 eg:312 502-stack 100-reply in:209 504-delivered"; short(got) != want {
		t.Errorf("TCP:\n got %s\nwant %s", short(got), want)
	}
	if got[0].Hook != "host_egress" || got[4].Hook != "host_ingress" || got[1].Endpoint != self {
		t.Errorf("TCP: %+v", got)
	}
	l.apply(documents(t, "sg g {ingress: [{protocol: udp}], egressDefault: deny}\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: ep0}]}"))
	l.out(peerAddr, protoTCP, tcp(5, 80, ackFlag))
	if got, want := short(told(t, tcpTrace, 1)), "100 eg:210 eg:303 503-drop-group"; got != want {
		t.Errorf("after a change:\n got %s\nwant %s", got, want)
	}
}

// There are at most 16 traces. Each gets only its own events, and Close makes room for
// another.
func TestTraceSessions(t *testing.T) {
	l := newPolicyLab(t, Config{}, endpoint.Multikernel, "10.9.0.10")
	l.apply(nil)
	var all []*Trace
	for i := range MaxTraces {
		all = append(all, startTrace(t, l.d, TraceFilter{From: l.eps[0].Address, Protocol: protoUDP, Port: uint16(100 + i/2)}))
	}
	if _, err := l.d.Trace(TraceFilter{Protocol: protoUDP}, time.Hour); !errors.Is(err, ErrTraces) {
		t.Errorf("one more: %v", err)
	}
	l.out(peerAddr, protoUDP, udp(1, 103))
	for _, tr := range all[6:8] {
		if got, want := short(told(t, tr, 1)), "100 eg:312 502-stack"; got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	for i, tr := range all {
		quiet(t, tr)
		if i%2 == 0 {
			if err := errors.Join(tr.Close(), tr.Close()); err != nil {
				t.Error(err)
			}
		}
	}
	again := startTrace(t, l.d, TraceFilter{From: l.eps[0].Address, Protocol: protoUDP, Port: 200})
	l.out(peerAddr, protoUDP, udp(1, 200))
	told(t, again, 1)
}

// Programs stop reporting at the trace's end time, even if its process has died. The
// next process removes the session.
func TestTraceEndsWithoutItsProcess(t *testing.T) {
	l := newPolicyLab(t, Config{}, endpoint.Multikernel, "10.9.0.10")
	now, err := monotonic()
	if err != nil {
		t.Fatal(err)
	}
	// Simulate a killed daemon: a session without a reader.
	if err := l.d.traces.reader.Close(); err != nil {
		t.Fatal(err)
	}
	l.d.traces.read.Wait()
	write := func(until uint64) {
		if err := l.d.objects.TraceSessions.Put(uint32(3), bpf.ProgramTraceSession{Until: until, Proto: protoUDP}); err != nil {
			t.Fatal(err)
		}
		if err := l.d.objects.TraceUntil.Put(uint32(0), until); err != nil {
			t.Fatal(err)
		}
	}
	written := func() uint64 { // packets that matched a session
		var shares []bpf.ProgramTracePacket
		if err := l.d.objects.TracePackets.Lookup(uint32(0), &shares); err != nil {
			t.Fatal(err)
		}
		latest := uint64(0)
		for _, s := range shares {
			latest = max(latest, s.Lost)
		}
		return latest
	}
	// Without a reader the buffer fills up, and lost events are counted.
	write(now + uint64(time.Hour))
	for range 3000 {
		l.out(peerAddr, protoUDP, udp(1, 9))
	}
	full := written()
	if full == 0 {
		t.Fatal("9,000 events without a reader, and none is lost")
	}
	write(now - 1) // the end time is over
	for range 100 {
		l.out(peerAddr, protoUDP, udp(1, 9))
	}
	if got := written(); got != full {
		t.Errorf("%d events after the end", got-full)
	}
	write(now + uint64(time.Hour))
	next := again(t, l.d)
	for range 100 {
		l.out(peerAddr, protoUDP, udp(1, 9))
	}
	if got := written(); got != full {
		t.Errorf("%d events of a session that an earlier process began", got-full)
	}
	// A later session does not get old events.
	tr := startTrace(t, next, TraceFilter{From: l.eps[0].Address, Protocol: protoUDP})
	l.out(peerAddr, protoUDP, udp(1, 77))
	if got := told(t, tr, 1); len(got) != 3 {
		t.Errorf("told %s, want one packet", short(got))
	}
	quiet(t, tr)
}

// Without a session there are no events. A full queue does not delay other traces.
func TestTraceQueueIsFull(t *testing.T) {
	l := newPolicyLab(t, Config{}, endpoint.Multikernel, "10.9.0.10")
	l.out(peerAddr, protoUDP, udp(1, 9))
	var shares []bpf.ProgramTracePacket
	if err := l.d.objects.TracePackets.Lookup(uint32(0), &shares); err != nil {
		t.Fatal(err)
	}
	if slices.ContainsFunc(shares, func(p bpf.ProgramTracePacket) bool { return p != bpf.ProgramTracePacket{} }) {
		t.Errorf("without a session: %+v", shares)
	}
	full := startTrace(t, l.d, TraceFilter{From: l.eps[0].Address, Protocol: protoUDP})
	netlab.Eventually(t, patience, func() error {
		for range 500 {
			l.out(peerAddr, protoUDP, udp(1, 9))
		}
		if n := len(full.Events()); n < traceQueue {
			return fmt.Errorf("the queue has %d events", n)
		}
		return nil
	})
	other := startTrace(t, l.d, TraceFilter{From: l.eps[0].Address, Protocol: protoUDP, Port: 77})
	l.out(peerAddr, protoUDP, udp(1, 77))
	told(t, other, 1)
}

// After an update from a build without traces, the daemon makes the missing maps and
// the programs use them.
func TestTraceAfterAnUpgrade(t *testing.T) {
	l := newPolicyLab(t, Config{}, endpoint.Multikernel, "10.9.0.10")
	l.apply(nil)
	for _, name := range []string{"trace_until", "trace_sessions", "trace_packets", "trace_events"} {
		if err := os.Remove(filepath.Join(l.d.cfg.Dir, mapsDir, name)); err != nil {
			t.Fatal(err)
		}
	}
	l.d = again(t, l.d)
	tr := startTrace(t, l.d, TraceFilter{From: l.eps[0].Address, Protocol: protoUDP})
	l.out(peerAddr, protoUDP, udp(1, 9))
	if got, want := short(told(t, tr, 1)), "100 eg:312 502-stack"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// livePolicy makes a lab for running pods: endpoint i is pod i.
func livePolicy(t *testing.T, d *Datapath, pods ...*livePod) *policyLab {
	t.Helper()
	l := &policyLab{t: t, d: d, pools: policy.Pools{"all": netip.MustParsePrefix("10.9.0.0/16")}}
	for _, p := range pods {
		l.eps = append(l.eps, p.Endpoint)
	}
	l.begin()
	return l
}
