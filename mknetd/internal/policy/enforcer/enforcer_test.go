package enforcer

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"mknet/spec/policy"
	"mknet/tests/lab/policymodel"
)

var pools = policy.Pools{"pods": netip.MustParsePrefix("10.0.0.0/28")}

func addr(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(10 + i)}) }

// endpoints returns endpoints by number. Those from 6 on have addresses outside the
// pool.
func endpoints(numbers ...int) (out []Endpoint) {
	for _, i := range numbers {
		out = append(out, Endpoint{ID: uint64(i + 1), Pod: fmt.Sprint("uid", i), Endpoint: policy.Endpoint{
			Address: addr(i), Network: "net", Namespace: fmt.Sprint("ns", i%2), Name: fmt.Sprint("pod", i),
		}})
	}
	return out
}

// state has documents and endpoints.
type state struct {
	set       *policy.Set
	endpoints []Endpoint
}

// parse makes a state from documents in a short form: "acl NAME SPEC", "sg NAME SPEC"
// or "at NAME SPEC".
func parse(t *testing.T, eps []Endpoint, docs ...string) state {
	t.Helper()
	var text strings.Builder
	for _, d := range docs {
		parts := strings.SplitN(d, " ", 3)
		kind := map[string]policy.Kind{"acl": policy.KindNetworkACL, "sg": policy.KindSecurityGroup, "at": policy.KindAttachment}[parts[0]]
		fmt.Fprintf(&text, "---\napiVersion: mknet.internal/v1\nkind: %s\nmetadata: {name: %s}\nspec: %s\n", kind, parts[1], parts[2])
	}
	objects, err := policy.Parse([]byte(text.String()))
	if err != nil {
		t.Fatal(err)
	}
	set, err := policy.NewSet(objects...)
	if err != nil {
		t.Fatal(err)
	}
	return state{set, eps}
}

// world returns the model. Rules and groups may come from different states.
func world(rules, groups state) *policymodel.World {
	w := policymodel.New(&policy.Set{}, pools)
	for _, e := range rules.endpoints {
		w.Add(e.Address, rules.set.For(e.Endpoint, pools).Rules(), nil)
	}
	for _, e := range groups.endpoints {
		for _, g := range groups.set.For(e.Endpoint, pools).Groups {
			w.Add(e.Address, nil, []string{g.Metadata.Name})
		}
	}
	return w
}

var packets = func() (out []policymodel.Packet) {
	r := rand.New(rand.NewPCG(1, 1))
	peers := []netip.Addr{netip.MustParseAddr("8.8.8.8"), netip.MustParseAddr("10.9.9.9")}
	for i := range 10 {
		peers = append(peers, addr(i))
	}
	for range 150 {
		p := policymodel.Packet{Source: peers[r.IntN(len(peers))], Destination: peers[r.IntN(len(peers))], Protocol: []uint8{0, 1, 6, 6, 6, 17}[r.IntN(6)], DestinationPort: []uint16{80, 81, 443, 5432}[r.IntN(4)]}
		switch r.IntN(20) {
		case 0:
			p.Unreadable = true
		case 1:
			p.Frame = policymodel.Other
		}
		out = append(out, p)
	}
	return out
}()

// check compares the verdicts of the maps with the models. One of them must agree.
func check(t *testing.T, f *fake, models ...*policymodel.World) {
	t.Helper()
	for _, p := range packets {
		for d, self := range map[policy.Direction]netip.Addr{policy.Egress: p.Source, policy.Ingress: p.Destination} {
			var want []policy.Reason
			for _, w := range models {
				want = append(want, w.Judge(d, self, p).Reason)
			}
			if got := f.judge(t, d, self, p); !slices.Contains(want, got) {
				t.Fatalf("%s of packet %+v: the maps say %s, the model %v", d, p, got, want)
			}
		}
	}
}

// tidy checks that all tables are in use.
func tidy(t *testing.T, f *fake) {
	t.Helper()
	named := map[uint32]bool{}
	for _, p := range f.points {
		for _, n := range numbers(p) {
			named[n] = true
		}
	}
	if len(f.tables) != len(named) {
		t.Errorf("%d tables, points name %d", len(f.tables), len(named))
	}
}

// scenarios returns states to apply one after the other.
func scenarios(t *testing.T) []state {
	some, more := endpoints(0, 1, 2, 3, 8), endpoints(0, 1, 2, 3, 4, 9)
	web := "sg web {ingress: [{protocol: tcp, ports: [{port: 80}]}]}"
	db := "sg db {egressDefault: deny, ingress: [{from: [{securityGroupRef: {name: web}}], protocol: tcp, ports: [{port: 5432}]}]}"
	attachWeb := "at web {securityGroupRefs: [{name: web}], endpoints: [{name: pod0}, {name: pod1}]}"
	attachDB := "at db {securityGroupRefs: [{name: db}], endpoints: [{namespace: ns1}]}"
	return []state{
		parse(t, some, "acl a {}", "at a {networkACLRef: {name: a}, pools: [pods]}"),
		parse(t, some, "acl a {ingress: [{priority: 5, action: deny, cidr: 8.0.0.0/8}, {priority: 9, action: allow}]}", "at a {networkACLRef: {name: a}, pools: [pods]}"),
		parse(t, some, "acl a {ingress: [{priority: 5, action: allow, cidr: 8.0.0.0/8}], egress: [{priority: 1, action: allow, protocol: tcp}]}", "at a {networkACLRef: {name: a}, pools: [pods]}", web, db, attachWeb, attachDB),
		parse(t, more, "acl b {egress: [{priority: 1, action: deny, protocol: icmp}, {priority: 2, action: allow}]}", "at a {networkACLRef: {name: b}, subnets: [10.0.0.12/30]}", web, db, attachWeb, attachDB),
		parse(t, more, web, db, attachWeb, strings.Replace(attachDB, "ns1", "ns0", 1)),
		parse(t, endpoints(1), web, "sg db {egress: [{protocol: udp}]}", attachWeb, attachDB),
		parse(t, more, web, "sg ops {ingress: [{from: [{securityGroupRef: {name: ops}}]}]}", "at ops {securityGroupRefs: [{name: ops}, {name: web}], endpoints: [{network: net}]}"),
		parse(t, nil, "acl a {}"),
	}
}

func apply(t *testing.T, e *Enforcer, s state) {
	t.Helper()
	if err := e.Apply(s.set, s.endpoints); err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, s state) (*fake, *Enforcer) {
	t.Helper()
	f, e := newFake(), New(pools)
	if err := e.Open(f); err != nil {
		t.Fatal(err)
	}
	apply(t, e, s)
	f.ops = nil
	return f, e
}

// Each step of each change fails once. After every write, each endpoint has its old or
// new rules, and each peer its old or new groups.
func TestEveryStepMayFail(t *testing.T) {
	all := scenarios(t)
	for i := 1; i < len(all); i++ {
		from, to := all[i-1], all[i]
		models := []*policymodel.World{world(from, from), world(from, to), world(to, from), world(to, to)}
		for fail := 1; ; fail++ {
			f, e := open(t, from)
			f.failAt, f.seen = fail, func() { check(t, f, models...) }
			err := e.Apply(to.set, to.endpoints)
			if (err == nil) != (len(f.ops) < fail) || err != nil && !errors.Is(err, errInjected) {
				t.Fatalf("change %d, step %d of %v: got %v", i, fail, f.ops, err)
			}
			if again := e.Retry(); again != nil {
				t.Fatalf("change %d, step %d, again: %v", i, fail, again)
			}
			check(t, f, models[3])
			if tidy(t, f); t.Failed() {
				t.Fatalf("change %d, step %d of %v", i, fail, f.ops)
			}
			if f.ops = nil; e.Retry() != nil || len(f.ops) != 0 {
				t.Fatalf("change %d: writes %v where nothing is to be done", i, f.ops)
			}
			if err == nil {
				break // all steps have failed once
			}
		}
	}
}

// A change affects only the endpoints that it is about.
func TestEpochs(t *testing.T) {
	web := "sg web {ingress: [{from: [{securityGroupRef: {name: db}}]}]}"
	attach := "at web {securityGroupRefs: [{name: web}], endpoints: [{name: pod0}]}"
	db, attachDB := "sg db {}", "at db {securityGroupRefs: [{name: db}], endpoints: [{name: pod1}]}"
	base := []string{web, attach, db, attachDB}
	eps := endpoints(0, 1, 2)
	for _, c := range []struct {
		name   string
		docs   []string
		raised string // endpoint and direction
		ops    string // writes, sorted
	}{
		{"a rule of ingress", []string{strings.Replace(web, "name: db}}", "name: db}}, {cidr: 8.8.8.8/32}", 1), attach, db, attachDB}, "0:ingress", "barrier delete insert point"},
		{"the first rule of egress", []string{"sg web {ingress: [{from: [{securityGroupRef: {name: db}}]}], egress: [{}]}", attach, db, attachDB}, "0:egress", "insert point"},
		{"egressDefault", []string{web, attach, "sg db {egressDefault: deny}", attachDB}, "1:egress", "point"},
		{"the order of documents", []string{db, attachDB, web, attach}, "", ""},
		{"a group that no endpoint holds", append([]string{"sg ops {ingress: [{}]}"}, base...), "", ""},
		{"the same rules for one more", append([]string{"at more {securityGroupRefs: [{name: web}], endpoints: [{name: pod2}]}"}, base...), "2:egress 2:ingress", "identity point"},
		{"a new class of peers", append([]string{"sg ops {}", "at more {securityGroupRefs: [{name: db}, {name: ops}], endpoints: [{name: pod2}]}"}, base...), "2:egress 2:ingress", "barrier delete identity insert point point"},
		{"membership of a peer revoked", []string{web, attach, db}, "1:egress 1:ingress", "unidentity unpoint"},
	} {
		t.Run(c.name, func(t *testing.T) {
			f, e := open(t, parse(t, eps, base...))
			before := map[netip.Addr]Point{}
			for a, p := range f.points {
				before[a] = p
			}
			apply(t, e, parse(t, eps, c.docs...))
			var raised []string
			for i := range eps {
				for j, d := range policy.Directions {
					if f.points[addr(i)].Epoch[j] != before[addr(i)].Epoch[j] {
						raised = append(raised, fmt.Sprintf("%d:%s", i, d))
					}
				}
			}
			if got := strings.Join(raised, " "); got != c.raised {
				t.Errorf("raised: got %q, want %q", got, c.raised)
			}
			slices.Sort(f.ops)
			if got := strings.Join(f.ops, " "); got != c.ops {
				t.Errorf("writes: got %q, want %q", got, c.ops)
			}
		})
	}
}

// A new endpoint with an old address does not inherit flows, and removing the old
// endpoint late does not affect it.
func TestEndpointsComeAndGo(t *testing.T) {
	s := scenarios(t)[2]
	f, e := open(t, s)
	old, first := f.points[addr(0)].Epoch, s.endpoints[0]
	for range 2 {
		if err := e.RemoveEndpoint(first); err != nil {
			t.Fatal(err)
		}
	}
	if _, there := f.points[addr(0)]; there || len(f.identities) != 2 {
		t.Errorf("the point is left, or identities are %v", f.identities)
	}
	next := first
	next.ID = 99
	if err := errors.Join(e.SetEndpoint(next), e.RemoveEndpoint(first)); err != nil {
		t.Fatal(err)
	}
	if now := f.points[addr(0)].Epoch; now[0] == old[0] || now[1] == old[1] {
		t.Errorf("epochs %v, before %v", now, old)
	}
	check(t, f, world(s, s))
}

// If a record is unreadable after a restart, the endpoint keeps its policy until
// another one gets its address.
func TestKeptEntries(t *testing.T) {
	s := scenarios(t)[2]
	before, _ := open(t, s)
	f, e := newFake(), New(pools)
	f.before, f.ids = before, map[uint64]netip.Addr{s.endpoints[1].ID: s.endpoints[1].Address}
	if err := e.Open(f, s.endpoints[1].ID); err != nil {
		t.Fatal(err)
	}
	apply(t, e, state{s.set, slices.Delete(slices.Clone(s.endpoints), 1, 2)})
	if got, want := f.points[addr(1)], before.points[addr(1)]; got != want || f.identities[addr(1)] != before.identities[addr(1)] {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if err := e.SetEndpoint(s.endpoints[1]); err != nil {
		t.Fatal(err)
	}
	check(t, f, world(s, s))
	tidy(t, f)
}

// SetEndpoint repairs entries that another program has changed.
func TestAlteredEntries(t *testing.T) {
	first := addr(0)
	for _, c := range []struct {
		name, says string
		harm       func(f *fake)
	}{
		{"no point", "missing: ", func(f *fake) { delete(f.points, first) }},
		{"another point", "was changed by another program", func(f *fake) { p := f.points[first]; p.Table[1][0] = 0; f.points[first] = p }},
		{"no peer", "was changed by another program: rules", func(f *fake) { delete(f.identities, first) }},
		{"another peer", "was changed by another program: rules", func(f *fake) { f.identities[first] = Identity{Class: 7} }},
		{"a table deleted", "table ", func(f *fake) { delete(f.tables, f.points[first].Table[1][0]) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := parse(t, endpoints(0, 1), "acl a {ingress: [{priority: 1, action: allow, protocol: tcp}]}", "sg web {ingress: [{}]}",
				"at a {networkACLRef: {name: a}, pools: [pods], securityGroupRefs: [{name: web}], endpoints: [{name: pod0}]}")
			f, e := open(t, s)
			c.harm(f)
			if says, err := e.CheckEndpoint(first); err != nil || len(says) != 1 || !strings.HasPrefix(says[0], c.says) {
				t.Errorf("got %q, %v, want %q", says, err, c.says)
			}
			if err := e.SetEndpoint(s.endpoints[0]); err != nil {
				t.Error(err)
			}
			if says, err := e.CheckEndpoint(first); err != nil || len(says) > 0 {
				t.Errorf("after: %q, %v", says, err)
			}
			check(t, f, world(s, s))
			tidy(t, f)
		})
	}
}

// If a table cannot be loaded, endpoints without it still work.
func TestStuckPolicy(t *testing.T) {
	docs := []string{"sg web {ingress: [{}]}", "at web {securityGroupRefs: [{name: web}], endpoints: [{name: pod0}, {name: pod1}]}"}
	f, e := open(t, parse(t, endpoints(0), docs...))
	f.stuck = "insert"
	next := parse(t, endpoints(0, 3), append(docs, "sg ops {ingress: [{protocol: tcp}]}", "at ops {securityGroupRefs: [{name: ops}], endpoints: [{name: pod2}, {name: pod3}]}")...)
	if err := e.Apply(next.set, next.endpoints); !errors.Is(err, errInjected) {
		t.Fatalf("got %v", err)
	}
	if err := e.SetEndpoint(endpoints(1)[0]); err != nil {
		t.Errorf("an endpoint with rules that are loaded: %v", err)
	}
	if err := e.SetEndpoint(endpoints(2)[0]); !errors.Is(err, errInjected) {
		t.Errorf("an endpoint with rules that are not loaded: %v", err)
	}
	if _, there := f.points[addr(2)]; there {
		t.Error("it has a point")
	}
}

// Groups that fit alone, but not together, close their direction.
func TestOverLimit(t *testing.T) {
	rules := "{ingress: [" + strings.Repeat("{protocol: tcp}, ", 600) + "]}"
	s := parse(t, endpoints(0, 1), "sg big "+rules, "sg more "+rules, "at t {securityGroupRefs: [{name: big}, {name: more}], endpoints: [{name: pod0}]}")
	f, e := open(t, s)
	check(t, f, world(s, s))
	want := []string{"SecurityGroup/big and SecurityGroup/more ingress is closed: it has 1200 rules, at most 1024 fit"}
	if got, _ := e.Status(); !slices.Equal(got.Documents[want[0]], []string{"SecurityGroup/big", "SecurityGroup/more"}) {
		t.Errorf("the closed rules have the documents %v", got.Documents)
	} else if !slices.Equal(got.Closed, want) {
		t.Errorf("status: got %q, want %q", got, want)
	}
}

// A pod's Kubernetes rules are active together with its endpoint. Pods of other nodes
// have groups. Pods with the same rules share a table.
func TestPodsOfKubernetes(t *testing.T) {
	f, e := newFake(), New(pools)
	rules := []policy.Rules{{Tier: policy.TierNetwork, Direction: policy.Ingress, Default: policy.Deny, List: []policy.Rule{
		{Action: policy.Allow, Protocol: policy.AnyProtocol, Groups: []string{"app=shop"}, Policy: policy.Key{Kind: "NetworkPolicy", Name: "shop/web"}},
	}}}
	far := netip.MustParseAddr("10.9.9.9")
	for i := range 6 {
		if err := e.SetPod(fmt.Sprint("uid", i), rules, []string{"app=shop"}); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(e.SetGroups(far, []string{"app=shop", "tier=1"}), e.Open(f)); err != nil {
		t.Fatal(err)
	}
	s := parse(t, endpoints(0, 1, 2, 3, 4), "sg web {ingress: [{}]}", "at web {securityGroupRefs: [{name: web}], endpoints: [{name: pod0}]}")
	apply(t, e, s)
	if err := e.SetEndpoint(endpoints(5)[0]); err != nil {
		t.Fatal(err)
	}
	s.endpoints = endpoints(0, 1, 2, 3, 4, 5)
	w := world(s, s)
	for _, ep := range s.endpoints {
		w.Add(ep.Address, rules, []string{"app=shop"})
	}
	without := w.Judge(policy.Ingress, addr(1), policymodel.Packet{Source: far, Destination: addr(1)})
	w.Add(far, nil, []string{"app=shop"})
	check(t, f, w)
	if len(f.tables) != 2 {
		t.Errorf("%d tables for 6 pods, want those of the group and the policy", len(f.tables))
	}
	if rule, ok := e.Rule(addr(5), policy.Ingress, policy.TierNetwork, 0); !ok || rule.Policy.Name != "shop/web" {
		t.Errorf("rule: %+v, %v", rule, ok)
	}
	if err := errors.Join(e.SetGroups(far, nil), e.SetPod("uid5", nil, nil)); err != nil {
		t.Fatal(err)
	}
	packet := policymodel.Packet{Source: far, Destination: addr(5)}
	if got := f.judge(t, policy.Ingress, addr(5), packet); got != without.Reason || got != policy.NetworkDrop {
		t.Errorf("a pod without its group, to one that Kubernetes has forgotten: %s", got)
	}
}
