package compiler

import (
	"maps"
	"net/netip"
	"slices"
	"strings"
	"unique"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
)

// LostAnnotation of a Node lists addresses that its pods have lost, whatever their status says:
// "UID=ADDRESS UID=ADDRESS". Package claims writes it.
const LostAnnotation = "mknet.internal/lost-addresses"

// Loss is an entry of LostAnnotation.
type Loss struct {
	Pod     types.UID
	Address netip.Addr
}

// Losses is the content of LostAnnotation.
type Losses map[Loss]bool

// LossesOf skips entries that it cannot read.
func LossesOf(node *corev1.Node) Losses {
	losses := Losses{}
	for entry := range strings.FieldsSeq(node.Annotations[LostAnnotation]) {
		uid, text, _ := strings.Cut(entry, "=")
		if a, err := netip.ParseAddr(text); err == nil {
			losses[Loss{types.UID(uid), a}] = true
		}
	}
	return losses
}

func (l Losses) String() string {
	var entries []string
	for loss := range l {
		entries = append(entries, string(loss.Pod)+"="+loss.Address.String())
	}
	slices.Sort(entries)
	return strings.Join(entries, " ")
}

// nodeName takes only a pointer in each pod.
type nodeName = unique.Handle[string]

// allocator is a node as the source of its pods' addresses.
type allocator struct {
	ranges []netip.Prefix
	losses Losses
}

// allocators knows which addresses of a status are out of date.
type allocators struct {
	byName   map[nodeName]allocator
	names    map[types.UID]nodeName
	ranges   map[netip.Prefix]int       // number of nodes with each range
	reported map[types.UID][]netip.Addr // the whole status of pods with such an address
}

func newAllocators() allocators {
	return allocators{
		byName:   map[nodeName]allocator{},
		names:    map[types.UID]nodeName{},
		ranges:   map[netip.Prefix]int{},
		reported: map[types.UID][]netip.Addr{},
	}
}

// setReported takes the addresses of a pod's status, and returns those that count.
func (all allocators) setReported(uid types.UID, node nodeName, reported []netip.Addr) []netip.Addr {
	own := all.byName[node]
	isLost := func(a netip.Addr) bool {
		// Pods outlive their Node, and its range can go to a new one meanwhile.
		return own.losses[Loss{uid, a}] || (!inRanges(a, own.ranges) && all.anyRangeHas(a))
	}
	if !slices.ContainsFunc(reported, isLost) {
		delete(all.reported, uid)
		return reported
	}
	all.reported[uid] = reported
	return slices.DeleteFunc(slices.Clone(reported), isLost)
}

func inRanges(a netip.Addr, ranges []netip.Prefix) bool {
	return slices.ContainsFunc(ranges, func(r netip.Prefix) bool { return r.Contains(a) })
}

func (all allocators) anyRangeHas(a netip.Addr) bool {
	for bits := range a.BitLen() {
		if all.ranges[netip.PrefixFrom(a, bits).Masked()] > 0 {
			return true
		}
	}
	return false
}

func (c *Compiler) setAllocator(node *corev1.Node) {
	name := unique.Make(node.Name)
	c.allocators.names[node.UID] = name
	c.replaceAllocator(name, allocator{podRanges(node), LossesOf(node)})
}

// removeFromAllocators takes a Pod or a Node.
func (c *Compiler) removeFromAllocators(uid types.UID) {
	delete(c.allocators.reported, uid)
	if name, isNode := c.allocators.names[uid]; isNode {
		c.replaceAllocator(name, allocator{})
		delete(c.allocators.names, uid)
		delete(c.allocators.byName, name)
	}
}

func (c *Compiler) replaceAllocator(name nodeName, now allocator) {
	all := c.allocators
	before := all.byName[name]
	all.byName[name] = now
	for _, r := range now.ranges {
		all.ranges[r]++
	}
	for _, r := range before.ranges {
		all.ranges[r]--
		if all.ranges[r] == 0 {
			delete(all.ranges, r)
		}
	}
	if maps.Equal(before.losses, now.losses) && slices.Equal(before.ranges, now.ranges) {
		return // a heartbeat
	}
	for uid := range maps.Clone(all.reported) {
		c.recheckAddresses(uid)
	}
	for loss := range now.losses {
		c.recheckAddresses(loss.Pod)
	}
	if !slices.Equal(before.ranges, now.ranges) {
		c.recheckRanges(slices.Concat(before.ranges, now.ranges))
	}
}

func (c *Compiler) recheckRanges(ranges []netip.Prefix) {
	if len(c.members) == len(c.namespace("").members) { // the first list of Nodes comes before all pods
		return
	}
	for uid, m := range c.members {
		if slices.ContainsFunc(m.addresses, func(a netip.Addr) bool { return inRanges(a, ranges) }) {
			c.recheckAddresses(uid)
		}
	}
}

func (c *Compiler) recheckAddresses(uid types.UID) {
	m := c.members[uid]
	if m == nil || m.namespace.name == "" {
		return
	}
	reported, someLost := c.allocators.reported[uid]
	if !someLost {
		reported = m.addresses
	}
	now := m.facts
	now.addresses = c.allocators.setReported(uid, m.node, reported)
	if !slices.Equal(now.addresses, m.addresses) {
		c.setMember(uid, now)
	}
}
