package cluster

import (
	"context"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const (
	// These limit the time for which one pod's annotations hold up other pods.
	maxAllowBytes   = 64 << 10
	maxAllowEntries = 4096

	// allowSlot is the place of the allow list in tenantRules.lists. So it shares the turns, the
	// room and the files of its namespace's NetworkPolicies.
	allowSlot = len(policy.Directions)
)

var (
	allowKey = enforcer.ListKey.Name
	// likeAllowKey also matches typos, which must not leave a pod open.
	likeAllowKey = regexp.MustCompile(`(?i)^(mknet\.internal/|mk-?net.*al+ow|m[-knet]{3,5}\.internal/allow)`)
	emptyList    = newRuleList(enforcer.ListRules())
)

// Endpoints is the part of the daemon that serves allow lists.
type Endpoints interface {
	FollowLists(used bool) error
	Listed() []endpoint.Endpoint
	Flows(context.Context, api.FlowRequest) (api.FlowPage, error)
}

// allowList has the annotations that limit a pod's egress. Equal pods of a namespace share it.
type allowList struct {
	texts map[string]string // by key
	rules *ruleList         // nil: not read yet
	fault string
}

// allowListOf returns nil for a pod without a list.
func (p *Policies) allowListOf(pod *corev1.Pod) *allowList {
	texts := map[string]string{}
	for key, text := range pod.Annotations {
		if likeAllowKey.MatchString(key) {
			texts[key] = text
		}
	}
	for key := range pod.Labels {
		if strings.HasPrefix(key, allowKey) {
			texts["the label "+key] = ""
		}
	}
	if len(texts) == 0 {
		return nil
	}
	for _, m := range p.neighbours(pod.Namespace) {
		if m.allow != nil && maps.Equal(m.allow.texts, texts) {
			return m.allow
		}
	}
	return &allowList{texts: texts}
}

// readAllowList returns emptyList with each error. The warning is about the first entry that may
// not mean what its writer thinks.
func readAllowList(texts map[string]string) (_ *ruleList, warning string, _ error) {
	var entries []policy.GroupEgress
	size := 0
	for _, key := range slices.Sorted(maps.Keys(texts)) {
		if key != allowKey && !strings.HasPrefix(key, allowKey+".") {
			return emptyList, "", fmt.Errorf("mknet does not know %s: write the annotation %s or %[2]s.SUFFIX", key, allowKey)
		}
		if size += len(key) + len(texts[key]); size > maxAllowBytes {
			return emptyList, "", fmt.Errorf("the allow list has more than %d bytes", maxAllowBytes)
		}
		list, err := allowlist.Parse(allowlist.Options{}, texts[key])
		if err != nil {
			return emptyList, "", fmt.Errorf("%s: %w", key, err)
		}
		if warning == "" && len(list.Warnings) > 0 {
			warning = "the allow list is in force, but " + list.Warnings[0]
		}
		if entries = append(entries, list.Rules...); len(entries) > maxAllowEntries {
			return emptyList, "", fmt.Errorf("the allow list has more than %d entries", maxAllowEntries)
		}
	}
	rules := enforcer.ListRules(entries...)
	if over := rules.Over(); over != nil {
		return emptyList, "", fmt.Errorf("the allow list %s", over[0])
	}
	return newRuleList(rules), warning, nil
}

// relistAllowed is the step of relist for a pod with an allow list.
func (p *Policies) relistAllowed(m *member, neighbours []*member) {
	a := m.allow
	if a.rules == nil {
		var err error
		if a.rules, a.fault, err = readAllowList(a.texts); err != nil {
			a.fault = "egress is closed: " + err.Error()
		}
	}
	message := a.fault
	if m.tenant.lists[allowSlot] = a.rules; a.rules.cost > 0 && !p.listsFit(neighbours) {
		m.tenant.lists[allowSlot], m.tenant.starved = emptyList, true
		message = fmt.Sprintf("egress is closed: the allow list does not fit on the node: the pods of a namespace can have %d rules, peers and ports there", maxListsOfNamespace)
	}
	if message != "" {
		m.tenant.faults = append(m.tenant.faults, fault{*m.object, message})
	}
}

// noteHostPod remembers a list that mknet can neither enforce nor replace by closing the pod.
func (p *Policies) noteHostPod(pod *corev1.Pod) {
	if pod.Spec.HostNetwork && pod.Spec.NodeName == p.node && p.allowListOf(pod) != nil {
		p.hostPods[pod.UID] = fault{reference("v1", "Pod", pod), "egress is OPEN: an allow list cannot limit a pod with hostNetwork"}
	}
}

// allowFaults returns the faults that relist cannot see.
func (p *Policies) allowFaults() []fault {
	faults := slices.Collect(maps.Values(p.hostPods))
	for m := range p.local {
		if m.allow == nil {
			continue
		}
		if message := p.to.ListFault(m.local); message != "" {
			faults = append(faults, fault{*m.object, message})
		}
	}
	return faults
}

// closeLost closes the pods whose list is missing, as it is after an older release has stored them.
func (s savedPods) closeLost(listed []endpoint.Endpoint) {
	for _, ep := range listed {
		for _, key := range []string{ep.Pod.UID, enforcer.StaticPod(ep.Pod.Namespace, ep.Pod.Name, ep.Pod.UID)} {
			if rules, known := s.Rules[key]; known && !slices.ContainsFunc(rules, func(r policy.Rules) bool { return r.Tier == policy.TierGroups }) {
				s.Rules[key] = append(rules, emptyList.rules)
			}
		}
	}
}

// hasAllowLists also waits until the kernel has a change that is under way.
func (n *Node) hasAllowLists() bool {
	n.policyMu.Lock()
	defer n.policyMu.Unlock()
	for m := range n.policies.local {
		if m.allow != nil {
			return true
		}
	}
	return false
}

// followAllowLists runs until ctx ends. Call it when all pods are known.
func (n *Node) followAllowLists(ctx context.Context) {
	changed, used := n.policies.allowChanged, make(chan struct{}, 1)
	n.work.Go(func() { n.reportDenials(ctx, used) })
	for wake(changed); wait(ctx, changed); wake(used) {
		if err := n.Endpoints.FollowLists(n.hasAllowLists()); err != nil {
			n.log.Warn("cannot note an allow list in its endpoint's record, trying again", "err", err)
			time.AfterFunc(askWait, func() { wake(changed) })
		}
	}
}
