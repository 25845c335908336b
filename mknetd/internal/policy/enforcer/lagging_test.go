package enforcer

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"mknet/spec/policy"
	"mknet/tests/lab/policymodel"
)

func TestNewPodWaitsForFewTablesOfATenant(t *testing.T) {
	const pods = 40
	f, e := open(t, parse(t, nil, "acl a {}"))
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	start := func(i int, namespace string, rules []policy.Rules, groups ...string) {
		ep := endpoints(i)[0]
		ep.Namespace = namespace
		must(e.SetPod(ep.Pod, rules, groups), e.SetEndpoint(ep))
	}
	for i := range pods {
		start(i, "tenant", []policy.Rules{{Tier: policy.TierNetwork, Direction: policy.Ingress, Default: policy.Deny, List: []policy.Rule{{
			Action: policy.Allow, Protocol: policy.AnyProtocol, Groups: []string{"all", fmt.Sprint(i)}, Policy: policy.Key{Name: "tenant/a"},
		}}}})
	}
	reachesAll := func(who string, from int) {
		t.Helper()
		for i := range pods {
			if got := f.judge(t, policy.Ingress, addr(i), policymodel.Packet{Source: addr(from), Destination: addr(i)}); got != policy.ACLPass+2*policy.Reason(policy.TierNetwork) {
				t.Fatalf("%s to pod %d: %v", who, i, got)
			}
		}
	}
	f.ops = nil
	start(100, "shop", nil, "all")
	if got := strings.Count(fmt.Sprint(f.ops), "insert"); got != promptTables || len(e.Retired()) == 0 {
		t.Errorf("the ADD waits for %d tables, want %d and a call for Sweep", got, promptTables)
	}
	must(e.Sweep())
	reachesAll("the new pod", 100)

	start(101, "shop", nil, "all", "b")
	must(e.SetPod("uid100", nil, []string{"all", "b"}))
	reachesAll("a running pod that joins a new pod's class", 100)
	must(e.SetPod("uid100", nil, []string{"all", "c"}))
	reachesAll("a running pod with a new class", 100)
	start(102, "tenant", nil, "all", "d")
	reachesAll("a new pod of the tenant", 102)

	// Whatever the tenant changes, others get the lock after a few tables, and no connection breaks.
	for name, change := range map[string]func(){
		"a label":            func() { must(e.SetPod("uid102", nil, []string{"all", "e"})) },
		"a label comes back": func() { must(e.SetPod("uid100", nil, []string{"all", "b"})) },
		"a new pod":          func() { start(103, "tenant", nil, "all", "f") },
		"many remote pods": func() {
			must(e.Together(func() {
				for i := range pods {
					must(e.SetGroups(addr(150+i), []string{fmt.Sprint(i)}))
				}
			}))
		},
	} {
		locked := 0
		f.seen = func() {
			reachesAll(name, 102)
			if _, free := e.Status(); !free && slices.Contains([]string{"insert", "delete", "barrier"}, f.ops[len(f.ops)-1]) {
				locked++
			}
		}
		change()
		if must(e.Sweep()); locked > promptTables || len(e.lag.waiting)+len(e.lag.lacked) > 0 || len(f.tables) != pods {
			t.Errorf("%s: %d waits for the kernel with the lock; %d tables and the addresses %v are left", name, locked, len(f.tables), e.lag.waiting)
		}
	}
	f.seen = nil

	must(e.SetPod("uid102", nil, []string{"all", "banned"}))
	start(104, "shop", []policy.Rules{{Tier: policy.TierAdmin, Direction: policy.Ingress, Default: policy.Allow, List: []policy.Rule{{
		Action: policy.Deny, Protocol: policy.AnyProtocol, Groups: []string{"banned"},
	}}}})
	if got := f.judge(t, policy.Ingress, addr(104), policymodel.Packet{Source: addr(102), Destination: addr(104)}); got != policy.ACLPass+2*policy.Reason(policy.TierAdmin)+1 {
		t.Errorf("the administrator's new rule misses a pod that waits for its class: %v", got)
	}
	reachesAll("the banned pod", 102)
}
