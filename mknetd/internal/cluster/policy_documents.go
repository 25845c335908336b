package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"mknet/spec/policy"
)

// document is a NetworkACL, SecurityGroup or Attachment.
type document struct {
	objects []policy.Object // one, or none if there is a fault
	fault   string
	object  corev1.ObjectReference // for Events
}

func readDocument(o *unstructured.Unstructured) (d document) {
	d.object = reference(o.GetAPIVersion(), o.GetKind(), o)
	text, err := json.Marshal(map[string]any{
		"apiVersion": o.GetAPIVersion(), "kind": o.GetKind(), "metadata": map[string]string{"name": o.GetName()}, "spec": o.Object["spec"],
	})
	if err == nil {
		d.objects, err = policy.Parse(text)
	}
	if faults, ok := errors.AsType[*policy.Error](err); ok {
		for i := range faults.Faults {
			faults.Faults[i].Line = 0 // the user has not written this text
		}
	}
	if err != nil {
		d.fault = fmt.Sprintf("%v (the document is left out)", err)
	}
	return d
}

// SetDocuments gives all documents to enforce, for the pods of this node. Pods of other
// nodes join their SecurityGroups in the same step.
func (p *Policies) SetDocuments(enforce func(documents []policy.Object, faults []string)) {
	var all []policy.Object
	var faults []string
	for _, d := range p.documents {
		if all = append(all, d.objects...); d.fault != "" {
			faults = append(faults, d.fault)
		}
	}
	slices.Sort(faults)
	var err error
	p.attached, err = policy.NewSet(all...) // enforce reports the error to doctor
	p.misfits = map[string]string{}
	if together, ok := errors.AsType[*policy.Error](err); ok {
		for _, f := range slices.Backward(together.Faults) { // the first one stays
			p.misfits[f.Document] = f.String()
		}
	}
	p.report(p.to.Together(func() {
		for _, m := range p.members {
			if m.local == "" {
				p.place(m)
			}
		}
		enforce(all, faults)
	}))
}

// enforceDocuments enforces the documents when all are known, and after each change. It
// closes the channel after the first time.
func (n *Node) enforceDocuments(ctx context.Context, listed []<-chan struct{}) <-chan struct{} {
	enforced := make(chan struct{})
	n.work.Go(func() {
		if !wait(ctx, listed...) {
			return
		}
		for first := true; ; first = false {
			n.changePolicies(func() { n.policies.SetDocuments(n.cfg.Documents) })
			if first {
				close(enforced)
			}
			if !wait(ctx, n.documents) {
				return
			}
		}
	})
	return enforced
}
