// Package kubepod has the keys and rules by which the cluster's compiler describes a pod to the enforcer.
// The compiler cannot import the enforcer, which needs the kernel.
package kubepod

import (
	"net/netip"

	"mknet/spec/policy"
)

// ListKey stands for a pod's allow list in flow records and traces.
var ListKey = policy.Key{Kind: "annotation", Name: "mknet.internal/allow"}

// EmptyList returns a list that allows nothing.
func EmptyList() policy.Rules {
	return ListRules(policy.SecurityGroupSpec{EgressDefault: policy.Reject}, nil)
}

// ListRules returns a compiled list in the form for Enforcer.SetPod.
func ListRules(allowed policy.SecurityGroupSpec, denials []policy.GroupEgress) policy.Rules {
	rules := policy.Policies{Groups: []*policy.SecurityGroup{policy.Own(allowed)}}.Rules()[0]
	rules = WithDenials(rules, denials, nil)
	rules.Policy = ListKey
	for i := range rules.List {
		rules.List[i].Policy = ListKey
	}
	return rules
}

// AliasKey is the key for an address of a pod's hostAliases, among the spellings of its list.
func AliasKey(address netip.Addr) string { return "hostAliases " + address.Unmap().String() }

// StaticKey returns the key of a static pod for Enforcer.SetPod. Its UID comes from an annotation
// that any tenant can write, so it counts only together with namespace and name.
func StaticKey(namespace, name, uid string) string { return namespace + "/" + name + "/" + uid }
