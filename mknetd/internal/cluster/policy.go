package cluster

import (
	"cmp"
	"log/slog"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/network-policy-api/apis/v1beta1"

	"mknet/spec/policy"
)

// Enforcer writes rules and groups to the kernel. After an error it tries again by
// itself.
type Enforcer interface {
	// SetPod sets the rules and groups of a pod on this node. Both are nil if the pod
	// is gone.
	SetPod(uid string, rules []policy.Rules, groups []string) error
	// SetGroups sets the groups of any other address.
	SetGroups(netip.Addr, []string) error
	// SetDNSPod names the pod that stands for the DNS Service in the rules of pods with
	// domain names, because the resolver takes their queries before kube-proxy picks a pod.
	SetDNSPod(netip.Addr) error
	// Together brings all that do sets to the kernel at once.
	Together(do func()) error
	// CatchUp waits until running pods have their new groups. It may run beside the other methods.
	CatchUp() error
	// Over returns the limits that close a tier of a pod.
	Over(uid string, d policy.Direction, tier policy.Tier) []string
	// ListFault says why the allow list of a pod is not in force, if it is not.
	ListFault(uid string) string
}

// Policies converts the cluster's objects into rules for this node's pods, and groups
// for all pods. Each selector of peers is a group. So if a pod changes, only its groups
// change, and no rules. Call its methods one at a time. They return when the kernel has
// the change, so that a pod's ADD can continue after Set. Only the effects of NetworkPolicies
// and allow lists on known pods wait for catchUp, and their new groups for Enforcer.CatchUp.
type Policies struct {
	node string
	to   Enforcer
	log  *slog.Logger

	sources    map[types.UID]*source
	global     map[types.UID]*source // the sources without a namespace
	tenants    map[string]*tenant    // by namespace
	groups     map[string]*group
	namespaces map[string]*namespace // the empty name is for the nodes
	documents  map[types.UID]document
	attached   *policy.Set          // of the documents
	misfits    map[string]string    // by document: how it does not fit the others
	names      map[types.UID]string // names of namespaces
	members    map[types.UID]*member
	local      map[*member]bool // pods of this node
	addresses  map[netip.Addr]*address
	restored   map[string]bool // UIDs of pods that still have the rules from before a restart; nil after refresh
	dnsPods    map[*member]bool
	dnsPod     netip.Addr // as the enforcer knows it

	unplaced map[string]regrouping // by namespace, see placeLater
	stale    map[*member]staleness // pods of this node that wait for catchUp
	replaced map[string][]*source  // by namespace: policies whose groups the stale pods still use
	crowded  map[*member][]*group  // pods near a limit of groups, with some groups that they have lost

	hostPods     map[types.UID]fault // see noteHostPod
	allowChanged chan struct{}       // wakes followAllowLists

	renumbered                 map[string]bool // users of a group whose named port has gained or lost a number, see together
	changedPods, changedOthers bool            // since the last save
}

// group is the set of peers that a selector selects.
type group struct {
	selector
	name    string
	users   map[string]int  // number of policies that use it, by namespace; the empty name is for the cluster's
	numbers map[portUse]int // for a named port: number of members for each port number
}

type namespace struct {
	name    string // empty: for the nodes
	labels  labels.Set
	groups  []*group // groups that may have members here
	ordered bool     // groups are sorted by name
	members map[*member]bool
}

// member is a pod or node. It may be in groups.
type member struct {
	name      string
	local     string // podKey, if the pod is on this node
	namespace *namespace
	labels    labels.Set
	addresses []netip.Addr // of a pod: IPv4 first
	ports     []port
	created   metav1.Time
	ending    bool
	groups    []string
	only      map[string]netip.Addr // those of the groups that are for one of its addresses
	seats     []seat
	rules     []policy.Rules // nil: not known yet
	faults    []fault        // of its ClusterNetworkPolicies
	tenant    tenantRules
	allow     *allowList              // nil: none, or on another node
	object    *corev1.ObjectReference // for the Events of a pod on this node
}

// address may have several members for a while, because the API server may still show a
// pod that has lost it.
type address struct {
	members []*member
	groups  []string // as the enforcer knows them
}

// NewPolicies returns empty policies for the node with this name.
func NewPolicies(node string, to Enforcer, log *slog.Logger) *Policies {
	return &Policies{
		node: node, to: to, log: log, hostPods: map[types.UID]fault{}, allowChanged: make(chan struct{}, 1),
		sources: map[types.UID]*source{}, groups: map[string]*group{}, namespaces: map[string]*namespace{}, names: map[types.UID]string{},
		documents: map[types.UID]document{}, attached: &policy.Set{}, tenants: map[string]*tenant{}, global: map[types.UID]*source{}, dnsPods: map[*member]bool{},
		members: map[types.UID]*member{}, local: map[*member]bool{}, addresses: map[netip.Addr]*address{}, restored: map[string]bool{},
		unplaced: map[string]regrouping{}, stale: map[*member]staleness{}, replaced: map[string][]*source{}, crowded: map[*member][]*group{}, renumbered: map[string]bool{},
	}
}

// Set adds or updates an object other than a NetworkPolicy. It stores labels, but not the whole object.
func (p *Policies) Set(object metav1.Object) {
	p.together(func() { p.set(object) })
}

// together brings one change to the kernel. A new group can bring thousands of port numbers,
// so the rules follow them once, at the end.
func (p *Policies) together(change func()) {
	p.report(p.to.Together(func() {
		if change(); len(p.renumbered) == 0 {
			return
		}
		for m := range p.local {
			if p.renumbered[""] {
				p.judge(m)
			}
			if p.renumbered[m.namespace.name] {
				p.stale[m] = max(p.stale[m], othersChanged)
			}
		}
		clear(p.renumbered)
	}))
}

func (p *Policies) set(object metav1.Object) {
	switch o := object.(type) {
	case *corev1.Namespace:
		p.names[o.UID] = o.Name
		p.setNamespace(p.namespace(o.Name), o.Labels)
	case *v1beta1.ClusterNetworkPolicy:
		p.setClusterPolicy(o.UID, clusterPolicy(o))
	case *unstructured.Unstructured:
		p.documents[o.GetUID()] = readDocument(o)
	case *corev1.Node:
		m := member{namespace: p.namespace(""), labels: o.Labels, created: o.CreationTimestamp}
		for _, a := range o.Status.Addresses {
			m.addresses = appendAddr(m.addresses, a.Address)
		}
		for _, r := range machineOf(o).ranges() {
			m.addresses = append(m.addresses, peer{Range: r}.tunnelAddr())
		}
		p.setMember(o.UID, m)
	case *corev1.Pod:
		// Pods on the host's network count as the node. Finished pods have no network.
		if o.Spec.HostNetwork || o.Status.Phase == corev1.PodSucceeded || o.Status.Phase == corev1.PodFailed {
			p.remove(o.UID)
			p.noteHostPod(o)
			return
		}
		m := member{name: o.Name, namespace: p.namespace(o.Namespace), labels: o.Labels, created: o.CreationTimestamp, ending: o.DeletionTimestamp != nil, ports: portsOf(o)}
		if o.Spec.NodeName == p.node {
			m.local, m.allow, m.object = podKey(o), p.allowListOf(o), new(reference("v1", "Pod", o))
		}
		for _, ip := range o.Status.PodIPs {
			m.addresses = appendAddr(m.addresses, ip.IP)
		}
		slices.SortFunc(m.addresses, netip.Addr.Compare)
		p.setMember(o.UID, m)
	}
}

// Remove removes an object by its UID.
func (p *Policies) Remove(uid types.UID) {
	p.together(func() { p.remove(uid) })
}

func (p *Policies) remove(uid types.UID) {
	if m := p.members[uid]; m != nil {
		delete(p.members, uid)
		delete(p.local, m)
		delete(p.stale, m)
		delete(m.namespace.members, m)
		p.offerRoom(&member{namespace: m.namespace}, m.tenant)
		if p.leave(m, m.addresses); m.local != "" {
			p.changedPods = true
			p.report(p.to.SetPod(m.local, nil, nil))
		}
		m.local, m.addresses, m.namespace = "", nil, &namespace{}
		p.place(m) // removes it from all groups
		p.noteDNSPod(m)
	}
	if p.global[uid] != nil {
		p.setClusterPolicy(uid, nil)
	}
	delete(p.documents, uid)
	delete(p.hostPods, uid)
	if name, known := p.names[uid]; known {
		delete(p.names, uid)
		delete(p.namespaces, name) // its pods are gone already
	}
}

func (p *Policies) report(err error) {
	if err != nil {
		p.log.Error("a policy change is not active yet", "err", err)
	}
}

// namespace returns a namespace by name. If we know a pod before its namespace, the
// namespace has only the label that all have.
func (p *Policies) namespace(name string) *namespace {
	ns := p.namespaces[name]
	if ns == nil {
		ns = &namespace{name: name, members: map[*member]bool{}}
		p.namespaces[name] = ns
		p.setNamespace(ns, labels.Set{corev1.LabelMetadataName: name})
	}
	return ns
}

func (p *Policies) setNamespace(ns *namespace, to labels.Set) {
	if ns.labels != nil && labels.Equals(ns.labels, to) {
		return
	}
	ns.labels, ns.groups, ns.ordered = to, nil, false
	for _, g := range p.groups {
		if g.reaches(ns) {
			ns.groups = append(ns.groups, g)
		}
	}
	for m := range ns.members {
		p.place(m)
	}
	for m := range ns.members {
		p.judge(m)
	}
}

// setClusterPolicy replaces or, with nil, removes a ClusterNetworkPolicy. It fills new groups
// before rules use them, and removes old ones when no rule uses them.
func (p *Policies) setClusterPolicy(uid types.UID, s *source) {
	if p.global[uid] = s; s == nil {
		delete(p.global, uid)
	}
	before, now := p.swapSource(uid, s)
	p.placeNow(p.addGroups(now))
	for m := range p.local {
		if before.subject.selects(m) || now.subject.selects(m) {
			p.judge(m)
		}
	}
	p.placeNow(p.dropGroups(before))
}

// swapSource replaces or removes a policy. In its results, an empty policy stands for none.
func (p *Policies) swapSource(uid types.UID, s *source) (before, now *source) {
	before = p.sources[uid]
	if p.sources[uid] = s; s == nil {
		delete(p.sources, uid)
	} else if len(s.errs) > 0 {
		p.log.Warn("mknet cannot enforce a rule as it is written", "policy", s.key.String(), "err", s.errs[0], "faults", len(s.errs))
	}
	return cmp.Or(before, &source{}), cmp.Or(s, &source{})
}

func (p *Policies) setMember(uid types.UID, now member) {
	m := p.members[uid]
	if m == nil {
		m = &member{}
		p.members[uid] = m
	}
	now.groups, now.seats, now.rules, now.tenant = m.groups, m.seats, m.rules, m.tenant
	sameLists := m.rules != nil && labels.Equals(m.labels, now.labels) && slices.Equal(m.ports, now.ports)
	if now.allow != m.allow { // it waits for a turn, so that a tenant's flood of changes delays no other
		p.stale[m] = max(p.stale[m], othersChanged)
	}
	before := m.addresses
	*m = now
	m.namespace.members[m] = true
	if m.local != "" {
		p.local[m] = true
	} else if !slices.Equal(before, m.addresses) {
		p.leave(m, before)
		for _, a := range m.addresses {
			if p.addresses[a] == nil {
				p.addresses[a] = &address{}
			}
			p.addresses[a].members = append(p.addresses[a].members, m)
		}
	}
	if p.place(m); sameLists {
		p.judge(m)
	} else {
		p.relist(m)
	}
	p.noteDNSPod(m)
}

// leave removes addresses from a member.
func (p *Policies) leave(m *member, from []netip.Addr) {
	for _, a := range from {
		if at := p.addresses[a]; at != nil {
			at.members = slices.DeleteFunc(at.members, func(o *member) bool { return o == m })
			p.settle(a)
		}
	}
}

// settle gives an address the groups of its owner. If several pods have it, the owner
// is the newest one that is not ending.
func (p *Policies) settle(a netip.Addr) {
	at, groups := p.addresses[a], []string(nil)
	if len(at.members) == 0 {
		delete(p.addresses, a)
	} else {
		groups = slices.MaxFunc(at.members, func(m, o *member) int {
			if m.ending != o.ending {
				return map[bool]int{true: -1, false: 1}[m.ending]
			}
			return m.created.Compare(o.created.Time)
		}).groupsAt(a)
	}
	if !slices.Equal(groups, at.groups) {
		at.groups, p.changedOthers = groups, true
		p.report(p.to.SetGroups(a, groups))
	}
}

// groupsAt returns the groups of one address of a member.
func (m *member) groupsAt(a netip.Addr) []string {
	if len(m.only) == 0 {
		return m.groups
	}
	return slices.DeleteFunc(slices.Clone(m.groups), func(g string) bool { return m.only[g].IsValid() && m.only[g] != a })
}

func (p *Policies) push(m *member) {
	p.changedPods = true
	p.report(p.to.SetPod(m.local, m.rules, m.groups))
}

// reaches returns true if the selector may select members of the namespace.
func (s selector) reaches(ns *namespace) bool {
	if ns.name == "" || s.namespaces == nil {
		return ns.name == "" && s.namespaces == nil && s.objects != nil
	}
	return s.namespaces.Matches(ns.labels)
}

func (s selector) selects(m *member) bool { return s.reaches(m.namespace) && s.matches(m) }

// matches is like selects, in a namespace that the selector reaches.
func (s selector) matches(m *member) bool {
	return s.objects.Matches(m.labels) && (s.within == nil || slices.ContainsFunc(m.addresses, s.covers))
}

func (s selector) covers(a netip.Addr) bool {
	return slices.ContainsFunc(s.within, func(r policy.AddressRange) bool { return r.Contains(a) })
}

// onlyAddress returns the address by which the selector selects a pod, unless it selects both.
// A block of one family must not open the pod's other address.
func (s selector) onlyAddress(m *member) netip.Addr {
	if len(m.addresses) < 2 || s.within == nil || s.covers(m.addresses[0]) == s.covers(m.addresses[1]) {
		return netip.Addr{}
	}
	return m.addresses[slices.IndexFunc(m.addresses, s.covers)]
}

func appendAddr(to []netip.Addr, text string) []netip.Addr {
	if a, ok := parseAddr(text); ok {
		to = append(to, a)
	}
	return to
}
