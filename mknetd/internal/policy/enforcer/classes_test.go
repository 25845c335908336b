package enforcer

import (
	"errors"
	"testing"

	"mknet/spec/policy"
	"mknet/tests/lab/policymodel"
)

// A tenant chooses the names of its groups, and so the numbers of its classes.
func TestNewClassInheritsNoRulesWithItsNumber(t *testing.T) {
	const friend, stranger = "plumless", "buckeroo" // they have the same CRC-32
	f, e := open(t, parse(t, endpoints(0, 1), "acl a {}"))
	admit := func(pod, group string) error {
		return e.SetPod(pod, []policy.Rules{{
			Tier: policy.TierNetwork, Direction: policy.Ingress, Default: policy.Deny,
			List: []policy.Rule{{Action: policy.Allow, Protocol: policy.AnyProtocol, Groups: []string{group}}},
		}}, nil)
	}
	verdict := func(from int) policy.Reason {
		return f.judge(t, policy.Ingress, addr(0), policymodel.Packet{Source: addr(from), Destination: addr(0), Protocol: 6, DestinationPort: 80})
	}
	if err := errors.Join(admit("uid0", friend), e.SetGroups(addr(7), []string{friend})); err != nil {
		t.Fatal(err)
	}
	allowed := verdict(7)
	// The change of another pod's table sweeps the empty class.
	if err := errors.Join(e.SetGroups(addr(7), nil), admit("uid1", "a"), admit("uid1", "b"), e.SetGroups(addr(8), []string{stranger})); err != nil {
		t.Fatal(err)
	}
	if len(e.classes) != 1 {
		t.Fatalf("the test needs the friend's class to be gone, but there are %v", e.classes)
	}
	if verdict(8) == allowed {
		t.Error("the stranger has the rights of the friend that is gone")
	}
}
