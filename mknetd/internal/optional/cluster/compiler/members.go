package compiler

import (
	"net/netip"
	"slices"
	"unique"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"mknet/mknetd/internal/policy/kubepod"
	"mknet/spec/policy"
)

// member is a pod or node. It may be in groups.
type member struct {
	facts

	groups []string
	only   map[string]netip.Addr // those of the groups that are for one of its addresses
	named  []namedPort

	// Only a pod on this node has these.
	rules  []policy.Rules // nil: not known yet
	faults []Fault        // of its ClusterNetworkPolicies
	tenant tenantRules
}

// facts is all that the compiler keeps of a Pod or Node.
type facts struct {
	name      string
	node      nodeName // of a pod
	namespace *namespace
	labels    labels.Set
	addresses []netip.Addr
	ports     []port
	created   metav1.Time
	ending    bool

	// Only a pod on this node has these.
	podKey  string
	allow   *allowList              // nil: none
	object  *corev1.ObjectReference // for Events
	aliases []corev1.HostAlias
}

type memberSet map[*member]bool

func (m *member) isLocal() bool { return m.podKey != "" }

// PodKey returns the key by which an ADD finds the pod. A static pod has one UID in kubelet
// and another in the API server.
func PodKey(pod metav1.Object) string {
	if uid := pod.GetAnnotations()[corev1.MirrorPodAnnotationKey]; uid != "" {
		return kubepod.StaticKey(pod.GetNamespace(), pod.GetName(), uid)
	}
	return string(pod.GetUID())
}

// TrimPod removes the parts of a pod that the mknetd of this node does not read.
func TrimPod(pod *corev1.Pod, node string) {
	pod.Spec = corev1.PodSpec{
		NodeName:         pod.Spec.NodeName,
		HostNetwork:      pod.Spec.HostNetwork,
		HostAliases:      pod.Spec.HostAliases,
		RuntimeClassName: pod.Spec.RuntimeClassName,
		InitContainers:   trimContainers(pod.Spec.InitContainers),
		Containers:       trimContainers(pod.Spec.Containers),
	}
	pod.Status = corev1.PodStatus{Phase: pod.Status.Phase, PodIPs: pod.Status.PodIPs}
	if pod.Spec.NodeName != node {
		pod.Annotations = nil
		pod.Spec.HostAliases = nil
	}
}

func trimContainers(all []corev1.Container) (trimmed []corev1.Container) {
	for _, one := range all {
		trimmed = append(trimmed, corev1.Container{Ports: one.Ports, RestartPolicy: one.RestartPolicy})
	}
	return trimmed
}

func (c *Compiler) setNode(node *corev1.Node) {
	c.setAllocator(node)
	c.setMember(node.UID, facts{
		namespace: c.namespace(""),
		labels:    node.Labels,
		addresses: nodeAddresses(node),
		created:   node.CreationTimestamp,
	})
}

func (c *Compiler) setPod(pod *corev1.Pod) {
	local := pod.Spec.NodeName == c.node
	if local && c.members[pod.UID] == nil { // it must not start before policies that wait for their turn
		c.takePolicies(pod.Namespace)
	}
	if !HasNetwork(pod) {
		c.remove(pod.UID)
		c.noteHostPod(pod)
		return
	}
	node := unique.Make(pod.Spec.NodeName)
	now := facts{
		name:      pod.Name,
		node:      node,
		namespace: c.namespace(pod.Namespace),
		labels:    pod.Labels,
		addresses: c.allocators.setReported(pod.UID, node, PodAddresses(pod)),
		ports:     portsOf(pod),
		created:   pod.CreationTimestamp,
		ending:    pod.DeletionTimestamp != nil,
	}
	if local {
		now.podKey = PodKey(pod)
		now.allow = c.allowListOf(pod)
		now.aliases = pod.Spec.HostAliases
		now.object = new(reference("v1", "Pod", pod))
	}
	c.setMember(pod.UID, now)
}

func (c *Compiler) setMember(uid types.UID, now facts) {
	m := c.members[uid]
	if m == nil {
		m = &member{}
		c.members[uid] = m
	}
	before := m.facts
	m.facts = now
	m.namespace.members[m] = true
	if m.isLocal() {
		c.local[m] = true
	}
	if now.allow != before.allow { // it waits for a turn, so that a tenant's flood of changes delays no other
		c.backlog.markStale(m, inputChanged)
	}
	c.moveAddresses(m, before.addresses)
	c.regroup(m)
	samePolicies := m.rules != nil && labels.Equals(before.labels, now.labels) && slices.Equal(before.ports, now.ports)
	if samePolicies {
		c.joinTiers(m)
	} else {
		c.compilePod(m)
	}
	c.noteDNSPod(m)
}

func (c *Compiler) removeMember(uid types.UID) {
	m := c.members[uid]
	if m == nil {
		return
	}
	c.removeFromAllocators(uid)
	delete(c.members, uid)
	delete(c.local, m)
	delete(m.namespace.members, m)
	c.backlog.markCurrent(m)
	c.offerRoom(m.namespace.name, m.tenant, tenantRules{})
	c.releaseAddresses(m, m.addresses)
	if m.isLocal() {
		c.unsaved.pods = true
		c.logError(c.to.SetPod(m.podKey, nil, nil))
	}
	// No group reaches this namespace. So the member leaves all groups, and the backlog may still hold it.
	m.facts = facts{namespace: &namespace{}}
	c.regroup(m)
	c.noteDNSPod(m)
}

// localPods returns the pods of a namespace on this node.
func (c *Compiler) localPods(namespace string) (pods []*member) {
	for m := range c.local {
		if m.namespace.name == namespace {
			pods = append(pods, m)
		}
	}
	return pods
}

// sendPod gives the rules and groups of a pod on this node to the enforcer.
func (c *Compiler) sendPod(m *member) {
	c.unsaved.pods = true
	c.logError(c.to.SetPod(m.podKey, m.rules, m.groups))
}
