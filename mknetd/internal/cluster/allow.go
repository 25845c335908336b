package cluster

import (
	"cmp"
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
	texts      map[string]string // by key
	rules      *ruleList         // nil: not read yet
	fault      string            // or the first warning
	otherSites string            // see allowlist.List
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

// read sets the other fields from texts. After an error the list allows nothing.
func (a *allowList) read() error {
	a.rules = emptyList
	// A pod may have run with its list since an earlier release.
	options := allowlist.Options{Stored: true, MaxEntries: maxAllowEntries}
	otherSites := ""
	var entries []policy.GroupEgress
	size := 0
	for _, key := range slices.Sorted(maps.Keys(a.texts)) {
		if key != allowKey && !strings.HasPrefix(key, allowKey+".") {
			return fmt.Errorf("mknet does not know %s: write the annotation %s or %[2]s.SUFFIX", key, allowKey)
		}
		size += len(key) + len(a.texts[key])
		if size > maxAllowBytes {
			return fmt.Errorf("the allow list has more than %d bytes", maxAllowBytes)
		}
		list, err := allowlist.Parse(options, a.texts[key])
		if err != nil {
			return fmt.Errorf("%s: %w", key, err)
		}
		if a.fault == "" && len(list.Warnings) > 0 {
			a.fault = "the allow list is in force, but " + list.Warnings[0]
		}
		otherSites = cmp.Or(otherSites, list.OtherSites)
		entries = append(entries, list.Rules...)
		if len(entries) > maxAllowEntries {
			return fmt.Errorf("the allow list has more than %d entries", maxAllowEntries)
		}
	}
	rules := enforcer.ListRules(entries...)
	if over := rules.Over(); over != nil {
		return fmt.Errorf("the allow list %s", over[0])
	}
	a.rules = newRuleList(rules)
	a.otherSites = otherSites
	return nil
}

// relistAllowed is the step of relist for a pod with an allow list.
func (p *Policies) relistAllowed(m *member, neighbours []*member) {
	a := m.allow
	if a.rules == nil {
		if err := a.read(); err != nil {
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
