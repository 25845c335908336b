package datapath

import (
	"errors"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"
	"time"

	"mknet/spec/policy"
	"mknet/tests/lab/policymodel"
	"mknet/tests/lab/suite"
)

// The daemon changes tcp_idle while it runs. With a copy of its own, the check would take
// a connection for expired that the other programs still let pass.
func TestCheckOfHellosSharesTheIdleTime(t *testing.T) {
	l := newDomainLab(t)
	l.must(l.d.EnableTLS())
	variables, err := l.d.variables[".data"].Info()
	l.must(err)
	program, err := l.d.hellos.four.Load().Check.Info()
	l.must(err)
	id, _ := variables.ID()
	if used, _ := program.MapIDs(); !slices.Contains(used, id) {
		t.Errorf("hello_check uses the maps %v, but tcp_idle is in %d", used, id)
	}
}

// A needless repair would drop packets for a moment, and blame another program.
func TestNewProgramsCauseNoRepair(t *testing.T) {
	suite.Quick(t)
	l := newDomainLab(t)
	enabled := make(chan error, 1)
	go func() { enabled <- errors.Join(l.d.EnableIPv6(), l.d.EnableTLS()) }()
	for len(enabled) == 0 {
		if mended, err := l.d.EnsureTable(); mended || err != nil {
			t.Errorf("the table was mended: %t, %v", mended, err)
		}
	}
	l.must(<-enabled)
}

// The programs and the model agree about which connections only a tls rule allows. Such a rule
// admits a SYN, but no segment in the middle of a connection.
func TestTLSRulesDifferential(t *testing.T) {
	suite.Quick(t)
	l := newDomainLab(t)
	self := l.wanted(l.eps[0])
	self.Pod = "pod"
	l.must(l.enforce.SetEndpoint(self))
	r, seen := rand.New(rand.NewPCG(4, 4)), map[[2]bool]int{}
	for _, n := range []int{4, 64, 65, 257, 1024} {
		rules := randomDomainRules(r, policy.TierGroups, n)
		for i := range rules.List {
			if rule := &rules.List[i]; len(rule.Domains) > 0 && r.IntN(2) == 0 {
				rule.TLS, rule.Protocol, rule.Ports = true, policy.TCP, randomPorts(r, policy.TCP)
			}
		}
		l.must(l.enforce.SetPod(self.Pod, []policy.Rules{rules}, nil))
		l.forget()
		world := policymodel.New(&policy.Set{}, nil)
		world.Add(self.Address, []policy.Rules{rules}, nil)
		for i := range uint16(300) {
			p := policymodel.Packet{
				Source: self.Address, Destination: netip.AddrFrom4([4]byte{203, 0, 113, byte(i)}), Protocol: protoTCP,
				DestinationPort: uint16(r.IntN(65536)), Names: []string{randomName(r, n/8+2), randomName(r, n/8+2)},
			}
			l.resolve(0, p.Destination.String(), 0, time.Hour, p.Names...)
			want := world.Judge(policy.Egress, self.Address, p)
			syn := l.out(p.Destination.String(), protoTCP, tcp(2*i+1, p.DestinationPort, synFlag))
			ack := l.out(p.Destination.String(), protoTCP, tcp(2*i+2, p.DestinationPort, ackFlag))
			if syn != want.Allowed || ack != (want.Allowed && !want.Checked) {
				t.Fatalf("%d rules, %+v: a SYN passes is %t, an ACK %t; the model says %+v", n, p, syn, ack, want)
			}
			seen[[2]bool{syn, ack}]++
			checks := func(rule policy.Rule) bool { return rule.TLS && policymodel.Lists(rule, p.Names[0], false) }
			if got := l.ask(p.Names[0]).TLS; got != slices.ContainsFunc(rules.List, checks) {
				t.Fatalf("%d rules, %s: listed says that TLS is %t", n, p.Names[0], got)
			}
		}
	}
	if len(seen) != 3 {
		t.Errorf("the results for SYN and ACK are %v: the test proves little", seen)
	}
}
