package compiler

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"mknet/spec/policy"
)

// networkName is the name in the node's CNI list. Attachments can select pods by it.
const networkName = "mknet"

type documents struct {
	byUID    map[types.UID]document
	enforced *policy.Set       // at the last SetDocuments
	misfits  map[string]string // by document: how it does not fit the others
}

// document is a NetworkACL, SecurityGroup or Attachment.
type document struct {
	objects []policy.Object // one, or none if there is a fault
	fault   string
	object  corev1.ObjectReference // for Events
}

func readDocument(o *unstructured.Unstructured) (d document) {
	d.object = reference(o.GetAPIVersion(), o.GetKind(), o)
	text, err := json.Marshal(map[string]any{
		"apiVersion": o.GetAPIVersion(),
		"kind":       o.GetKind(),
		"metadata":   map[string]string{"name": o.GetName()},
		"spec":       o.Object["spec"],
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
func (c *Compiler) SetDocuments(enforce func(documents []policy.Object, faults []string)) {
	var all []policy.Object
	var faults []string
	for _, d := range c.documents.byUID {
		all = append(all, d.objects...)
		if d.fault != "" {
			faults = append(faults, d.fault)
		}
	}
	slices.Sort(faults)
	var err error
	c.documents.enforced, err = policy.NewSet(all...) // enforce reports the error to doctor
	c.documents.misfits = map[string]string{}
	if together, ok := errors.AsType[*policy.Error](err); ok {
		for _, f := range slices.Backward(together.Faults) { // the first one stays
			c.documents.misfits[f.Document] = f.String()
		}
	}
	c.logError(c.to.Together(func() {
		for _, m := range c.members {
			if !m.isLocal() {
				c.regroup(m)
			}
		}
		enforce(all, faults)
	}))
}

// appendGroups adds the SecurityGroups of a pod on another node. The engine finds those of local pods.
func (d *documents) appendGroups(names []string, m *member) []string {
	if m.isLocal() || m.namespace.name == "" {
		return names
	}
	pod := policy.Endpoint{Network: networkName, Namespace: m.namespace.name, Name: m.name}
	for _, g := range d.enforced.Groups(pod) {
		names = append(names, g.Metadata.Name)
	}
	return names
}

func (d *documents) faults() (faults []Fault) {
	for _, one := range d.byUID {
		key := policy.Key{Kind: policy.Kind(one.object.Kind), Name: one.object.Name}
		if text := cmp.Or(one.fault, d.misfits[key.String()]); text != "" {
			faults = append(faults, Fault{one.object, text})
		}
	}
	return faults
}
