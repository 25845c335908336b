package compiler

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/internal/text/lazyre"
)

const (
	// requireListLabel on a Namespace makes the chart's admission policy refuse pods without a list.
	requireListLabel = "mknet.internal/require-list"
	// maxSearchedKeys limits the time for which one pod's labels or annotations hold up other pods.
	maxSearchedKeys = 256
)

// similarKey matches the keys that were probably meant for mknet. The chart has the same pattern.
var similarKey = lazyre.New(`(?i)\bmknet\.internal\b|^mk-?net.*al+ow|^m[-knet]{3,5}\.internal/allow|` +
	`^[^/]*(mk[-_.]?net|\b[-mknet]{4,6}\.int).*(al+ow|egress|audit|deny|whitelist)`)

// slips finds the pods that are probably open by mistake. They only get an Event, because
// the annotation may belong to another program, and a guess must not cut a pod off.
type slips struct {
	pods       map[types.UID]podSlip // all pods of this node that have not ended
	namespaces map[string]string     // why its pods should have a list
}

type podSlip struct {
	object  corev1.ObjectReference
	hasList bool
	ignored string // such as "the label mknet.io/allow"
}

func newSlips() slips {
	return slips{pods: map[types.UID]podSlip{}, namespaces: map[string]string{}}
}

// noteSlips follows each change of an object.
func (c *Compiler) noteSlips(object metav1.Object) {
	switch o := object.(type) {
	case *corev1.Namespace:
		c.slips.namespaces[o.Name] = namespaceSlip(o)
	case *corev1.Pod:
		if o.Spec.NodeName != c.node || o.Status.Phase == corev1.PodSucceeded || o.Status.Phase == corev1.PodFailed {
			return
		}
		_, hostList := c.allow.hostPods[o.UID]
		if hostList { // it has its Event
			return
		}
		m := c.members[o.UID]
		c.slips.pods[o.UID] = podSlip{
			object:  reference("v1", "Pod", o),
			hasList: m != nil && m.allow != nil,
			ignored: cmp.Or(
				firstSimilar("the annotation ", o.Annotations, likeAllowKey.MatchString),
				firstSimilar("the label ", o.Labels, isListLabel),
			),
		}
	}
}

// forgetSlips must run before removeNamespace.
func (c *Compiler) forgetSlips(uid types.UID) {
	delete(c.slips.pods, uid)
	delete(c.slips.namespaces, c.namespaceNames[uid])
}

func isListLabel(key string) bool { return strings.HasPrefix(key, allowKey) }

func namespaceSlip(ns *corev1.Namespace) string {
	ignored := cmp.Or(
		firstSimilar("the annotation ", ns.Annotations, func(string) bool { return false }),
		firstSimilar("the label ", ns.Labels, func(key string) bool { return key == requireListLabel }),
	)
	if ignored != "" {
		return "mknet ignores " + ignored + " on a Namespace"
	}
	value, labelled := ns.Labels[requireListLabel]
	if labelled && value != "false" && ns.Name != metav1.NamespaceSystem {
		return "the pod has no list, although its Namespace has the label " + requireListLabel
	}
	return ""
}

// firstSimilar describes the first key that resembles ours and has no effect, if there is one.
func firstSimilar(kind string, keys map[string]string, hasEffect func(string) bool) string {
	if len(keys) > maxSearchedKeys {
		return ""
	}
	for _, key := range slices.Sorted(maps.Keys(keys)) {
		if similarKey.MatchString(key) && !hasEffect(key) {
			return kind + key
		}
	}
	return ""
}

func (s slips) faults() (faults []Fault) {
	for _, pod := range s.pods {
		cause := s.namespaces[pod.object.Namespace]
		if pod.ignored != "" {
			cause = "mknet ignores " + pod.ignored
		}
		switch {
		case pod.hasList && pod.ignored != "":
			message := fmt.Sprintf("%s: it reads the annotations %s, %[2]s.SUFFIX and %s", cause, allowKey, auditKey)
			faults = append(faults, Fault{pod.object, message})
		case !pod.hasList && cause != "":
			message := fmt.Sprintf("egress is OPEN: %s. Give the pod or its template the annotation %s",
				cause, allowKey)
			faults = append(faults, Fault{pod.object, message})
		}
	}
	return faults
}

// FaultsWithoutResolver returns the faults that a missing resolver causes.
func (c *Compiler) FaultsWithoutResolver() (faults []Fault) {
	const message = "no name resolves, because mknet's DNS proxy does not run on the pod's node. " +
		"Ask an administrator for the DaemonSet mknet-names (names.enabled in the Helm chart)"
	for m := range c.local {
		list := m.tenant.lists[allowSlot]
		if list != nil && (list.rules.Audit || list.rules.HasDomains()) {
			faults = append(faults, Fault{*m.object, message})
		}
	}
	return faults
}
