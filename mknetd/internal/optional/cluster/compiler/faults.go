package compiler

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"mknet/spec/policy"
)

// Fault says why an object is not enforced as it is written.
type Fault struct {
	Object  corev1.ObjectReference
	Message string
}

func reference(apiVersion, kind string, o metav1.Object) corev1.ObjectReference {
	return corev1.ObjectReference{
		APIVersion: apiVersion, Kind: kind, Namespace: o.GetNamespace(), Name: o.GetName(), UID: o.GetUID(),
	}
}

// Faults returns the present faults. Their messages name neither node nor pod, so that all
// nodes together make one Event.
func (c *Compiler) Faults() map[Fault]bool {
	found := slices.Concat(
		c.policyFaults(), c.documents.faults(), c.crowdedFaults(), c.podFaults(), c.allowFaults(), c.slips.faults(),
	)
	all := map[Fault]bool{}
	for _, f := range found {
		all[f] = true
	}
	return all
}

func (c *Compiler) policyFaults() (faults []Fault) {
	for _, ofNamespace := range c.policies {
		for _, s := range ofNamespace {
			if len(s.errs) > 0 {
				faults = append(faults, Fault{s.object, s.errs[0].Error()})
			}
		}
	}
	return faults
}

// podFaults returns the faults that only show when the policies of a pod are joined.
func (c *Compiler) podFaults() (faults []Fault) {
	seen := map[*policy.Rule]bool{} // pods share their lists
	for m := range c.local {
		faults = append(faults, m.faults...)
		faults = append(faults, m.tenant.faults...)
		for _, rules := range m.rules {
			over := c.to.Over(m.podKey, rules.Direction, rules.Tier)
			if len(over) == 0 || len(rules.List) == 0 || seen[&rules.List[0]] {
				continue
			}
			seen[&rules.List[0]] = true
			sources := inTier(c.selecting(m, rules.Tier), rules.Direction, rules.Tier)
			faults = append(faults, closedFaults(sources, rules.Direction, over)...)
		}
	}
	return faults
}

// closedFaults tells the policies of a pod that they exceed limits together.
func closedFaults(sources []*source, d policy.Direction, over []string) (faults []Fault) {
	for _, limit := range over {
		message := fmt.Sprintf("%s of a selected pod is closed: with all its policies together it %s", d, limit)
		for _, s := range sources[:min(len(sources), eventsOfList)] {
			faults = append(faults, Fault{s.object, message})
		}
	}
	return faults
}
