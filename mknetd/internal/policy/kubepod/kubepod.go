// Package kubepod has the keys and rules by which the cluster's compiler describes a pod to the enforcer.
// The compiler cannot import the enforcer, which needs the kernel.
package kubepod

import (
	"mknet/spec/policy"
)

// ListKey stands for a pod's allow list in flow records and traces.
var ListKey = policy.Key{Kind: "annotation", Name: "mknet.internal/allow"}

// ListRules returns an allow list in the form for Enforcer.SetPod.
func ListRules(entries ...policy.GroupEgress) policy.Rules {
	group := policy.Own(policy.SecurityGroupSpec{EgressDefault: policy.Reject}.Allowing(entries...))
	rules := policy.Policies{Groups: []*policy.SecurityGroup{group}}.Rules()[0]
	rules.Policy = ListKey
	for i := range rules.List {
		rules.List[i].Policy = ListKey
	}
	return rules
}

// StaticKey returns the key of a static pod for Enforcer.SetPod. Its UID comes from an annotation
// that any tenant can write, so it counts only together with namespace and name.
func StaticKey(namespace, name, uid string) string { return namespace + "/" + name + "/" + uid }
