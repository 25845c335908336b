package datapath

import (
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/suite"
)

var errInjected = errors.New("injected")

// failing makes one change of the maps fail: number at, counted from 1.
type failing struct {
	*PolicyMaps
	at, n int
	seen  func() // after every change
}

func (f *failing) do(change func() error) error {
	if f.n++; f.n == f.at {
		return errInjected
	}
	err := change()
	if f.seen != nil {
		f.seen()
	}
	return err
}

func (f *failing) InsertTable(number uint32, b []byte) error {
	return f.do(func() error { return f.PolicyMaps.InsertTable(number, b) })
}

func (f *failing) DeleteTable(number uint32) error {
	return f.do(func() error { return f.PolicyMaps.DeleteTable(number) })
}

func (f *failing) Points() bpf.ByAddress[enforcer.Point] {
	return failingMap[enforcer.Point]{f.PolicyMaps.Points(), f}
}

func (f *failing) Identities() bpf.ByAddress[enforcer.Identity] {
	return failingMap[enforcer.Identity]{f.PolicyMaps.Identities(), f}
}

type failingMap[V any] struct {
	bpf.ByAddress[V]
	f *failing
}

func (m failingMap[V]) Put(a netip.Addr, v V) error {
	return m.f.do(func() error { return m.ByAddress.Put(a, v) })
}

func (m failingMap[V]) Delete(a netip.Addr) error {
	return m.f.do(func() error { return m.ByAddress.Delete(a) })
}

func (f *failing) Barrier() error { return f.do(f.PolicyMaps.Barrier) }

// If a change fails half way, or the daemon dies, packets still see the old or the new
// rules.
func TestFailedChange(t *testing.T) {
	l := newPolicyLab(t, Config{}, endpoint.Multikernel, "10.9.0.10", "10.9.0.20")
	docs := func(port int) []policy.Object {
		return documents(t, fmt.Sprintf("sg g {ingress: [{protocol: tcp, ports: [{port: %d}]}]}\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: ep0}]}\nsg h {}\n", port)+
			map[bool]string{true: "at h {securityGroupRefs: [{name: h}], endpoints: [{name: ep1}]}"}[port == 81])
	}
	state := func() string {
		l.forget()
		switch a, b := l.in(peerAddr, protoTCP, tcp(9, 80, synFlag)), l.in(peerAddr, protoTCP, tcp(9, 81, synFlag)); {
		case a && !b:
			return "old"
		case b && !a:
			return "new"
		}
		return "neither"
	}
	k := &failing{PolicyMaps: l.d.Policy()}
	check := func(when string) {
		t.Helper()
		if s := state(); s == "neither" {
			t.Errorf("change %d, %s: packets meet neither the old rules nor the new", k.n, when)
		}
	}
	e := enforcer.New(l.pools)
	if err := e.Open(k); err != nil {
		t.Fatal(err)
	}
	for at := 1; ; at++ {
		if err := l.applyTo(e, docs(80)); err != nil {
			t.Fatal(err)
		}
		if s := state(); s != "old" {
			t.Fatalf("before change %d: packets meet %s rules", at, s)
		}
		k.at, k.n, k.seen = at, 0, func() { check("between steps") }
		err := l.applyTo(e, docs(81))
		done := k.n < at
		if (err == nil) != done || err != nil && !errors.Is(err, errInjected) {
			t.Fatalf("change %d: %v", at, err)
		}
		check("after the error")
		k.at = 0
		if at%2 == 0 { // the daemon dies and restarts
			next, opened := Open(l.d.cfg)
			if opened != nil {
				t.Fatal(opened)
			}
			t.Cleanup(func() { next.Close() })
			k.PolicyMaps, e = next.Policy(), enforcer.New(l.pools)
			err = errors.Join(e.Open(k), l.applyTo(e, docs(81)), next.Activate(nil))
			l.d = next
		} else {
			err = e.Retry()
		}
		if err != nil {
			t.Errorf("change %d, tried again: %v", at, err)
		}
		if s := state(); s != "new" {
			t.Errorf("change %d, tried again: packets meet %s rules", at, s)
		}
		k.seen = nil
		if done {
			if at < 6 {
				t.Errorf("a change has only %d steps", at-1)
			}
			return
		}
	}
}

// Rules over a limit close their direction, but no other.
func TestOverLimitClosesOneDirection(t *testing.T) {
	l := newPolicyLab(t, Config{}, endpoint.Multikernel, "10.9.0.10", "10.9.0.20")
	big := &policy.SecurityGroup{Header: policy.Header{APIVersion: policy.APIVersion, Kind: policy.KindSecurityGroup, Metadata: policy.Metadata{Name: "g"}}}
	for range policy.MaxRules + 1 {
		big.Spec.Ingress = append(big.Spec.Ingress, policy.GroupIngress{Protocol: policy.AnyProtocol})
	}
	l.apply(append(documents(t, "at g {securityGroupRefs: [{name: g}], endpoints: [{name: ep0}]}\nsg g {}")[:1], big))
	if l.in(peerAddr, protoTCP, tcp(1, 2, synFlag)) {
		t.Error("the direction over the limit is open")
	}
	if !l.out(peerAddr, protoTCP, tcp(1, 2, synFlag)) {
		t.Error("the other direction is closed")
	}
	if s, _ := l.enforce.Status(); len(s.Closed) != 1 {
		t.Errorf("status names %q", s.Closed)
	}
}

// A deleted table closes its direction. CHECK reports it, and the repair makes it
// again.
func TestDeletedTable(t *testing.T) {
	suite.Quick(t)
	l := newPolicyLab(t, Config{}, endpoint.Multikernel, "10.9.0.10")
	l.apply(documents(t, "sg g {ingress: [{protocol: tcp, ports: [{port: 80}]}]}\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: ep0}]}\n"))
	asked := func() bool { l.forget(); return l.in(peerAddr, protoTCP, tcp(9, 80, synFlag)) }
	if !asked() {
		t.Fatal("the rule does not allow")
	}
	point, err := l.d.Policy().Points().Read(l.eps[0].Address)
	if err != nil || point == nil {
		t.Fatal(point, err)
	}
	if err := l.d.Policy().DeleteTable(point.Table[1][policy.TierGroups]); err != nil {
		t.Fatal(err)
	}
	if asked() {
		t.Error("without its table the rule allows")
	}
	for _, want := range []string{"is missing", ""} {
		says, err := l.enforce.CheckEndpoint(l.eps[0].Address)
		if err != nil || (len(says) > 0) != (want != "") || !strings.Contains(strings.Join(says, ""), want) {
			t.Errorf("CHECK: %q, %v, want %q", says, err, want)
		}
		if err := l.enforce.SetEndpoint(l.wanted(l.eps[0])); err != nil {
			t.Fatal(err)
		}
	}
	if !asked() {
		t.Error("the table is not back")
	}
}

// After a restart, an endpoint with an unreadable record keeps its rules and groups.
func TestPolicyWithoutARecord(t *testing.T) {
	suite.Quick(t)
	l := newPolicyLab(t, Config{}, endpoint.Multikernel, "10.9.0.10", "10.9.0.20")
	objects := documents(t, "sg g {ingress: [{from: [{securityGroupRef: {name: g}}], protocol: tcp, ports: [{port: 80}]}]}\nat g {securityGroupRefs: [{name: g}], endpoints: [{name: 'ep*'}]}")
	l.apply(objects)
	next, err := Open(l.d.cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { next.Close() })
	lost := l.eps[0]
	l.enforce = enforcer.New(l.pools)
	if err := l.enforce.Open(next.Policy(), Identity(lost.Generation)); err != nil {
		t.Fatal(err)
	}
	l.eps = l.eps[1:]
	l.apply(objects)
	if err := next.Activate(nil); err != nil {
		t.Fatal(err)
	}
	l.d, l.eps = next, append([]endpoint.Endpoint{lost}, l.eps...)
	for i, peer := range []string{"10.9.0.20", "10.9.0.10"} {
		for port, want := range map[uint16]bool{80: true, 81: false} {
			p := ipv4{src: netip.MustParseAddr(peer), dst: l.eps[i].Address, proto: protoTCP, payload: tcp(9, port, synFlag)}
			if got := l.pass(policy.Ingress, i, p); got != want {
				t.Errorf("from %s to %s, port %d: passes %t, want %t", peer, p.dst, port, got, want)
			}
		}
	}
}
