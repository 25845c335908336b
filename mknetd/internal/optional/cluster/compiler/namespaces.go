package compiler

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
)

type namespace struct {
	name    string // empty: for the nodes
	labels  labels.Set
	groups  []*group // groups that may have members here
	ordered bool     // groups are sorted by name
	members map[*member]bool
}

// namespace returns a namespace by name. If we know a pod before its namespace, the
// namespace has only the label that all have.
func (c *Compiler) namespace(name string) *namespace {
	ns := c.namespaces[name]
	if ns == nil {
		ns = &namespace{name: name, members: map[*member]bool{}}
		c.namespaces[name] = ns
		c.labelNamespace(ns, labels.Set{corev1.LabelMetadataName: name})
	}
	return ns
}

func (c *Compiler) setNamespace(o *corev1.Namespace) {
	c.namespaceNames[o.UID] = o.Name
	c.labelNamespace(c.namespace(o.Name), o.Labels)
}

func (c *Compiler) removeNamespace(uid types.UID) {
	if name, known := c.namespaceNames[uid]; known {
		delete(c.namespaceNames, uid)
		delete(c.namespaces, name) // its pods are gone already
	}
}

func (c *Compiler) labelNamespace(ns *namespace, to labels.Set) {
	if ns.labels != nil && labels.Equals(ns.labels, to) {
		return
	}
	ns.labels = to
	ns.groups = nil
	ns.ordered = false
	for _, g := range c.groups.byName {
		if g.reaches(ns) {
			ns.groups = append(ns.groups, g)
		}
	}
	for m := range ns.members {
		c.regroup(m)
	}
	for m := range ns.members {
		c.joinTiers(m)
	}
}
