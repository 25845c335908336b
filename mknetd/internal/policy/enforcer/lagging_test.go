package enforcer

import (
	"errors"
	"fmt"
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
}
