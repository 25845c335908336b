package kube

import (
	"net/netip"

	"mknet/spec/policy"
)

// Enforcer stores what the compiler sets.
type Enforcer struct {
	Pods   map[string]EnforcedPod
	Groups map[netip.Addr][]string
	DNSPod netip.Addr
	Calls  int // of SetPod and SetGroups
}

type EnforcedPod struct {
	Rules  []policy.Rules
	Groups []string
}

func NewEnforcer() *Enforcer {
	return &Enforcer{Pods: map[string]EnforcedPod{}, Groups: map[netip.Addr][]string{}}
}

func (k *Enforcer) SetPod(uid string, rules []policy.Rules, groups []string) error {
	k.Calls++
	k.Pods[uid] = EnforcedPod{rules, groups}
	if rules == nil && groups == nil {
		delete(k.Pods, uid)
	}
	return nil
}

func (k *Enforcer) SetDNSPod(a netip.Addr) error { k.DNSPod = a; return nil }

func (k *Enforcer) CatchUp() error { return nil }

func (k *Enforcer) ListFault(string) string { return "" }

func (k *Enforcer) Together(do func()) error { do(); return nil }

func (k *Enforcer) Over(uid string, d policy.Direction, tier policy.Tier) []string {
	for _, rules := range k.Pods[uid].Rules {
		if rules.Direction == d && rules.Tier == tier {
			return rules.Over()
		}
	}
	return nil
}

func (k *Enforcer) SetGroups(a netip.Addr, groups []string) error {
	k.Calls++
	k.Groups[a] = groups
	if len(groups) == 0 {
		delete(k.Groups, a)
	}
	return nil
}
