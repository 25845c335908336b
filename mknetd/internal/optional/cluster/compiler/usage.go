package compiler

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// An item is an element of any list in a NetworkPolicy. It takes at most about 600 bytes on each node.
const (
	maxItemsOfPolicy    = 32768
	maxItemsOfNamespace = 131072
	itemsOfEmptyPolicy  = 8
)

// Each node matches each selector against the pods that it may select. Without limits, the
// NetworkPolicies of one namespace could take the memory and CPU of every node.
const (
	maxSelectors = 4096 // different ones in a namespace
	// maxWideSelectors limits those for several namespaces, and those for each other namespace:
	// no quota of the tenant limits the pods that carry their groups.
	maxWideSelectors = 256
	// A selector counts once more for this many values, because a match may compare them all.
	valuesOfSelector = 64
	// maxParts limits the rules, ports and values of podSelector in a namespace. Each change
	// goes through them for each of its pods.
	maxParts = 65536
)

func itemsOfPolicy(spec *networkingv1.NetworkPolicySpec) int {
	count := itemsOfEmptyPolicy + itemsOfSelector(&spec.PodSelector)
	for _, r := range spec.Ingress {
		count += 1 + len(r.Ports) + itemsOfPeers(r.From)
	}
	for _, r := range spec.Egress {
		peers := itemsOfPeers(r.To)
		count += 1 + len(r.Ports) + peers
		for _, p := range r.Ports {
			if p.Port != nil && p.Port.Type == intstr.String { // it makes a group of each peer
				count += max(1, peers)
			}
		}
	}
	return count
}

func itemsOfPeers(list []networkingv1.NetworkPolicyPeer) (count int) {
	for _, p := range list {
		count += 1 + itemsOfSelector(p.NamespaceSelector) + itemsOfSelector(p.PodSelector)
		if p.IPBlock != nil {
			count += len(p.IPBlock.Except)
		}
	}
	return count
}

func itemsOfSelector(s *metav1.LabelSelector) int {
	if s == nil {
		return 0
	}
	count := len(s.MatchLabels)
	for _, e := range s.MatchExpressions {
		count += max(1, len(e.Values))
	}
	return count
}

// parts returns the policy's share of maxParts.
func (s *source) parts() int {
	count := s.subject.values()
	for _, rules := range s.rules {
		for _, r := range rules {
			count += 1 + len(r.ports)
		}
	}
	return count
}

// usage is the sum of some NetworkPolicies of a namespace.
type usage struct {
	items     int
	parts     int
	selectors int
	foreign   map[string]int // selectors by the other namespace, or by severalNamespaces
	users     map[string]int // policies by selector
}

// severalNamespaces is what labels.Selector.RequiresExactMatch returns without a single name.
const severalNamespaces = ""

func newUsage() usage { return usage{foreign: map[string]int{}, users: map[string]int{}} }

// add counts the parts and selectors of a policy, also if it returns a limit that they exceed.
func (u *usage) add(s *source) error {
	ofOneNamespace := u.count(s, 1)
	for _, limit := range []struct {
		used, most int
		of         string
	}{
		{u.selectors, maxSelectors, "different selectors of peers"},
		{u.foreign[severalNamespaces], maxWideSelectors, "different selectors for several namespaces"},
		{ofOneNamespace, maxWideSelectors, "different selectors for one other namespace"},
		{u.parts, maxParts, "rules, ports and values of spec.podSelector"},
	} {
		if limit.used > limit.most {
			return fmt.Errorf("with it the NetworkPolicies of the namespace have %d %s, at most %d fit",
				limit.used, limit.of, limit.most)
		}
	}
	return nil
}

func (u *usage) remove(s *source) { u.count(s, -1) }

// count returns the highest of the values in foreign that it has changed.
func (u *usage) count(s *source, change int) (highest int) {
	u.parts += change * s.parts()
	for name, selector := range s.groups {
		wasUsed := u.users[name] > 0
		addCount(u.users, name, change)
		if wasUsed && u.users[name] > 0 {
			continue // another policy has it, too
		}
		weight := change * selector.weight()
		u.selectors += weight
		if to, _ := selector.namespaces.RequiresExactMatch(corev1.LabelMetadataName); to != s.object.Namespace {
			addCount(u.foreign, to, weight)
			highest = max(highest, u.foreign[to])
		}
	}
	return highest
}

func addCount(counts map[string]int, key string, change int) {
	counts[key] += change
	if counts[key] == 0 {
		delete(counts, key)
	}
}
