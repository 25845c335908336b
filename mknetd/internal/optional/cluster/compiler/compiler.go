// Package compiler turns the objects of a Kubernetes cluster into rules for this node's pods, and
// into groups for all pods. It calls neither the kernel nor the API server, and starts no goroutine.
//
// Each selector of peers is a group, and rules name groups. So if a pod changes, only its groups
// change, and no other pod's rules. A NetworkPolicy takes these steps. Tenants write it, so each
// step has a limit:
//
//  1. network_policy.go converts it to a source, as cluster_policy.go does for the other kind.
//  2. admission.go decides if its namespace has room for it.
//  3. groups.go puts pods into the groups of its selectors.
//  4. lists.go joins all NetworkPolicies of a pod on this node, and allow.go adds the pod's allow list.
//  5. tiers.go adds the ClusterNetworkPolicies, and gives the result to the Enforcer.
//
// Namespaces take turns at steps 3 to 5, see backlog.go.
package compiler

import (
	"log/slog"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/network-policy-api/apis/v1beta1"

	"mknet/spec/policy"
)

// Enforcer writes rules and groups to the kernel. After an error it tries again by itself.
type Enforcer interface {
	// SetPod sets the rules and groups of a pod on this node. Both are nil if the pod is gone.
	SetPod(key string, rules []policy.Rules, groups []string) error
	// SetGroups sets the groups of any other address.
	SetGroups(netip.Addr, []string) error
	// Together brings all that do sets to the kernel at once.
	Together(do func()) error
	// Over returns the limits that close a tier of a pod.
	Over(key string, d policy.Direction, tier policy.Tier) []string

	dnsEnforcer
	allowEnforcer
}

// Compiler has the state of one node. Call its methods one at a time. They return when the enforcer
// has the change, apart from the work that they leave in the backlog.
type Compiler struct {
	node   string
	intake *Intake
	to     Enforcer
	log    *slog.Logger

	inventory
	policies  policyIndex
	groups    groupIndex
	documents documents
	dns       dnsState
	allow     allowState
	slips     slips
	backlog   backlog

	restored map[string]bool                // keys of pods with the rules from before a restart; see DropRestored
	unsaved  struct{ pods, addresses bool } // changes since TakePods and TakeAddresses
}

// inventory has all that a policy can select.
type inventory struct {
	namespaces     map[string]*namespace // the empty name is for the nodes
	namespaceNames map[types.UID]string
	members        map[types.UID]*member
	local          memberSet // pods of this node
	addresses      map[netip.Addr]*address
	allocators     allocators
}

// New returns a compiler without objects, for the node with this name.
// An empty clusterDomain means cluster.local.
func New(node, clusterDomain string, intake *Intake, to Enforcer, log *slog.Logger) *Compiler {
	return &Compiler{
		node:   node,
		intake: intake,
		to:     to,
		log:    log,
		inventory: inventory{
			namespaces:     map[string]*namespace{},
			namespaceNames: map[types.UID]string{},
			members:        map[types.UID]*member{},
			local:          memberSet{},
			addresses:      map[netip.Addr]*address{},
			allocators:     newAllocators(),
		},
		policies:  policyIndex{},
		groups:    newGroupIndex(),
		documents: documents{byUID: map[types.UID]document{}, enforced: &policy.Set{}},
		dns:       newDNSState(),
		allow:     newAllowState(clusterDomain),
		slips:     newSlips(),
		backlog:   newBacklog(),
		restored:  map[string]bool{},
	}
}

// Set adds or updates an object. NetworkPolicies go to the Intake instead. A new pod has all its
// rules when Set returns, so its ADD can continue.
func (c *Compiler) Set(object metav1.Object) {
	c.together(func() {
		switch o := object.(type) {
		case *corev1.Namespace:
			c.setNamespace(o)
		case *corev1.Node:
			c.setNode(o)
		case *corev1.Pod:
			c.setPod(o)
		case *v1beta1.ClusterNetworkPolicy:
			c.setClusterPolicy(o.UID, clusterPolicy(o))
		case *unstructured.Unstructured:
			c.documents.byUID[o.GetUID()] = readDocument(o)
		}
		c.noteSlips(object)
	})
}

// Remove removes an object by its UID.
func (c *Compiler) Remove(uid types.UID) {
	c.together(func() { c.remove(uid) })
}

func (c *Compiler) remove(uid types.UID) {
	c.forgetSlips(uid)
	c.removeMember(uid)
	c.removeNamespace(uid)
	if c.policies[clusterScope][uid] != nil {
		c.setClusterPolicy(uid, nil)
	}
	delete(c.documents.byUID, uid)
	delete(c.allow.hostPods, uid)
}

// together brings one change to the kernel. A new group can bring thousands of port numbers,
// so the rules follow them once, at the end.
func (c *Compiler) together(change func()) {
	err := c.to.Together(func() {
		change()
		c.followPortNumbers()
	})
	c.logError(err)
}

func (c *Compiler) logError(err error) {
	if err != nil {
		c.log.Error("a policy change is not active yet", "err", err)
	}
}
