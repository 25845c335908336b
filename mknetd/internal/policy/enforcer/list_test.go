package enforcer

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"testing"

	"mknet/mknetd/internal/policy/kubepod"
	"mknet/spec/policy"
	"mknet/tests/lab/policymodel"
)

func oneOf[T any](r *rand.Rand, all ...T) T { return all[r.IntN(len(all))] }

// leaving says for each of packets whether it leaves endpoint 0.
func leaving(t *testing.T, f *fake) (passes []bool) {
	for _, p := range packets {
		p.Frame, p.Unreadable = policymodel.IPv4, false
		why := f.judge(t, policy.Egress, addr(0), p)
		passes = append(passes, why == policy.NotEnforced || (why-policy.ACLPass)%2 == 0)
	}
	return passes
}

// A packet leaves exactly if it leaves without the list, and with the list alone. If groups limit
// egress, none does. No write on the way opens more. A list that only audits changes nothing.
func TestListOnlyNarrows(t *testing.T) {
	opened := 0
	for seed := range uint64(500) {
		r := rand.New(rand.NewPCG(seed, 0))
		cidr := func() netip.Prefix {
			return netip.MustParsePrefix(oneOf(r, "0.0.0.0/0", "8.8.8.8/32", "10.0.0.0/8", "10.0.0.12/30"))
		}
		limits := false
		group := func() string {
			if r.IntN(4) > 0 {
				return oneOf(r, "{}", "{ingress: [{protocol: all}]}", "{egressDefault: allow}")
			}
			limits = true
			return oneOf(r, "{egressDefault: deny}", "{egressDefault: audit}", fmt.Sprintf("{egress: [{to: [{cidr: %s}]}]}", cidr()))
		}
		documents := []string{
			"acl a " + oneOf(r, "{}", fmt.Sprintf("{egress: [{priority: 1, action: deny, cidr: %s}, {priority: 2, action: allow}]}", cidr())),
			"at a {networkACLRef: {name: a}, pools: [pods]}",
		}
		for i := range r.IntN(3) {
			documents = append(documents, fmt.Sprintf("sg g%d %s", i, group()), fmt.Sprintf("at g%d {securityGroupRefs: [{name: g%[1]d}], endpoints: [{name: pod0}]}", i))
		}
		s := parse(t, endpoints(0), documents...)
		if r.IntN(3) == 0 {
			s.endpoints[0].Own = group()
		}
		cluster := []policy.Rules{}
		for tier := policy.TierAdmin; tier <= policy.TierBaseline; tier++ {
			if r.IntN(2) == 0 {
				rule := policy.Rule{Action: oneOf(r, policy.Allow, policy.Deny, policy.Pass), Protocol: policy.AnyProtocol, CIDRs: []netip.Prefix{cidr()}}
				cluster = append(cluster, policy.Rules{Tier: tier, Direction: policy.Egress, Default: oneOf(r, policy.Pass, policy.Deny), List: []policy.Rule{rule}})
			}
		}
		listed, protocol := cidr(), oneOf(r, policy.TCP, policy.UDP)
		withList := append(slices.Clone(cluster), kubepod.ListRules(policy.SecurityGroupSpec{
			EgressDefault: policy.Reject,
			Egress:        []policy.GroupEgress{{To: []policy.Peer{{CIDR: listed}}, Protocol: protocol}},
		}, nil))

		f, e := open(t, s)
		err := e.SetPod("uid0", cluster, nil)
		without, ingress := leaving(t, f), f.points[addr(0)].Table[1]
		want := slices.Clone(without)
		for i, p := range packets {
			if want[i] = want[i] && !limits && listed.Contains(p.Destination) && policy.Protocol(p.Protocol) == protocol; want[i] {
				opened++
			}
		}
		f.seen = func() {
			if got := leaving(t, f); !slices.Equal(got, want) && !slices.Equal(got, without) {
				t.Fatalf("seed %d: other verdicts after %q", seed, f.ops)
			}
		}
		err = errors.Join(err, e.SetPod("uid0", withList, nil), e.SetPolicies(s.set), e.Sweep())
		if !slices.Equal(leaving(t, f), want) || (e.ListFault("uid0") != "") != limits || f.points[addr(0)].Table[1] != ingress || f.points[addr(0)].Flags&pointAudit != 0 {
			t.Fatalf("seed %d: wrong verdicts or fault %q beside %q", seed, e.ListFault("uid0"), documents)
		}
		audited := slices.Clone(withList)
		audited[len(cluster)].Audit = true
		audited[len(cluster)].Reject = false
		err = errors.Join(err, e.SetPod("uid0", audited, nil), e.Sweep())
		if !slices.Equal(leaving(t, f), without) || (e.ListFault("uid0") != "") != limits {
			t.Fatalf("seed %d: audit changes verdicts, or has the fault %q beside %q", seed, e.ListFault("uid0"), documents)
		}
		if err = errors.Join(err, e.SetPod("uid0", cluster, nil)); err != nil || !slices.Equal(leaving(t, f), without) {
			t.Fatalf("seed %d: the list has left a trace: %v", seed, err)
		}
	}
	if opened < 1000 {
		t.Errorf("only %d packets were allowed", opened)
	}
}

func TestListOfAnUnknownPodAllowsNothing(t *testing.T) {
	s := parse(t, endpoints(0), "acl a {}")
	s.endpoints[0].HadList = true
	if f, _ := open(t, s); slices.Contains(leaving(t, f), true) {
		t.Error("a packet leaves")
	}
}

func TestUnwrittenListHasAFault(t *testing.T) {
	f, e := open(t, parse(t, endpoints(0), "acl a {}"))
	for _, f.stuck = range []string{"point", ""} {
		if err := e.SetPod("uid0", []policy.Rules{kubepod.EmptyList()}, nil); (e.ListFault("uid0") != "") != (f.stuck != "") {
			t.Errorf("the fault is %q after the error %v", e.ListFault("uid0"), err)
		}
	}
}

func TestListWithoutADataPathHasAFault(t *testing.T) {
	e := New(pools)
	if err := e.SetPod("uid0", []policy.Rules{kubepod.EmptyList()}, nil); err != nil || e.ListFault("uid0") == "" {
		t.Errorf("no fault: %v", err)
	}
}
