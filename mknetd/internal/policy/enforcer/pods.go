package enforcer

import (
	"cmp"
	"net/netip"
	"strings"

	"mknet/mknetd/internal/policy/kubepod"
	"mknet/spec/policy"
)

// SetPod sets the rules and groups that Kubernetes has for a pod of this node, before
// or after its endpoint is made. Without both it forgets the pod, but a remaining
// endpoint keeps its rules. The key is the pod's UID, or from kubepod.StaticKey.
func (e *Enforcer) SetPod(key string, rules []policy.Rules, groups []string) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if rules == nil && groups == nil {
		delete(e.pods, key)
		return nil
	}
	e.pods[key] = e.layersLocked(rules, groups)
	if list := e.pods[key].groupEgress(); list != nil {
		list.own = true // so that its next change does not wait for the kernel
	}
	for a, ep := range e.endpoints {
		if ep.Pod == key || strings.HasSuffix(key, ep.Pod) && kubepod.StaticKey(ep.Namespace, ep.Name, ep.Pod) == key {
			ep.pod, e.changed[a] = e.pods[key], true
		}
	}
	e.stale = true
	if e.together.Load() {
		return nil
	}
	return e.writeLocked()
}

// SetDNSPod names a pod behind the cluster's DNS Service, or none. An endpoint with domain
// names reaches the resolver if its rules allow port 53 of this pod.
func (e *Enforcer) SetDNSPod(a netip.Addr) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.dnsPod = a; e.kernel == nil {
		return nil
	}
	return e.kernel.SetDNSPod(a)
}

func (e *Enforcer) podLocked(ep Endpoint) *layers {
	return cmp.Or(e.pods[kubepod.StaticKey(ep.Namespace, ep.Name, ep.Pod)], e.pods[ep.Pod])
}

// HasRules returns true if Kubernetes has rules for the endpoint's pod.
func (e *Enforcer) HasRules(ep Endpoint) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(cmp.Or(e.podLocked(ep), none).rules) > 0
}

// Over returns the limits that a tier of a pod exceeds. They close it, for all peers or for some.
func (e *Enforcer) Over(key string, d policy.Direction, tier policy.Tier) []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	if t := cmp.Or(e.pods[key], none).tables[d-policy.Egress][tier]; t != nil {
		return t.over
	}
	return nil
}
