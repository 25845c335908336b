package trace

import (
	"net"
	"net/netip"
	"testing"

	"mknet/spec/policy"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/suite"
)

func TestMain(m *testing.M) { netlab.Main(m) }

// After catchUp no report is under way, so a trace needs no time to settle.
func TestCatchUp(t *testing.T) {
	suite.Root(t)
	local := netip.MustParseAddr("127.0.0.1")
	f := flow{From: netip.MustParseAddr("127.0.0.2"), To: local, Protocol: policy.UDP, Port: 7}
	server, err := net.ListenUDP("udp4", net.UDPAddrFromAddrPort(netip.AddrPortFrom(local, f.Port)))
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	r, err := openRules(f)
	if err != nil {
		t.Fatal(err)
	}
	defer r.close()
	pass := func() *way {
		s, err := new(Tracer).send(job{flow: f})
		if err != nil {
			t.Fatal(err)
		}
		defer s.close()
		if _, err := server.Read(make([]byte, 100)); err != nil {
			t.Fatal(err)
		}
		w := &way{job: job{flow: f}, rules: r}
		if err := w.catchUp(t.Context()); err != nil {
			t.Fatal(err)
		}
		return w
	}
	for i := range markBurst / 2 {
		if w := pass(); w.lost || w.packet.progress != through || w.packet.to.Port() != f.Port || len(r.messages) > 0 {
			t.Fatalf("packet %d: %+v, lost: %v, %d reports are left", i, w.packet, w.lost, len(r.messages))
		}
	}
	for offer(r.messages, message{milestone: arrived}) { // as if the trace had been too slow
	}
	if !pass().lost {
		t.Error("reports had no room, and the trace does not know it")
	}
}
