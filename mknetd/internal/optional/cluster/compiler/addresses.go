package compiler

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// address may have several members for a while, because the API server may still show a
// pod that has lost it.
type address struct {
	members []*member
	groups  []string // as the enforcer knows them
}

// moveAddresses replaces the earlier addresses of a member. The engine knows the addresses
// of this node's pods.
func (c *Compiler) moveAddresses(m *member, before []netip.Addr) {
	if m.isLocal() || slices.Equal(before, m.addresses) {
		return
	}
	c.releaseAddresses(m, before)
	for _, a := range m.addresses {
		if c.addresses[a] == nil {
			c.addresses[a] = &address{}
		}
		c.addresses[a].members = append(c.addresses[a].members, m)
	}
}

// releaseAddresses removes addresses from a member.
func (c *Compiler) releaseAddresses(m *member, from []netip.Addr) {
	for _, a := range from {
		if at := c.addresses[a]; at != nil {
			at.members = slices.DeleteFunc(at.members, func(o *member) bool { return o == m })
			c.updateAddress(a)
		}
	}
}

// updateAddress gives an address the groups of its owner.
func (c *Compiler) updateAddress(a netip.Addr) {
	at := c.addresses[a]
	var groups []string
	if len(at.members) == 0 {
		delete(c.addresses, a)
	} else {
		groups = slices.MaxFunc(at.members, compareClaims).groupsAt(a)
	}
	if slices.Equal(groups, at.groups) {
		return
	}
	at.groups = groups
	c.unsaved.addresses = true
	c.logError(c.to.SetGroups(a, groups))
}

// compareClaims orders pods that show the same address. The newest one that is not ending owns it.
func compareClaims(a, b *member) int {
	switch {
	case a.ending == b.ending:
		return a.created.Compare(b.created.Time)
	case a.ending:
		return -1
	}
	return 1
}

// groupsAt returns the groups of one address of a member.
func (m *member) groupsAt(a netip.Addr) []string {
	if len(m.only) == 0 {
		return m.groups
	}
	isForOther := func(group string) bool { return m.only[group].IsValid() && m.only[group] != a }
	return slices.DeleteFunc(slices.Clone(m.groups), isForOther)
}

// HasNetwork returns false for a finished pod, and for one on the host's network, which counts as the node.
func HasNetwork(pod *corev1.Pod) bool {
	return !pod.Spec.HostNetwork && pod.Status.Phase != corev1.PodSucceeded && pod.Status.Phase != corev1.PodFailed
}

// PodAddresses returns those of the status, IPv4 first.
func PodAddresses(pod *corev1.Pod) (all []netip.Addr) {
	for _, ip := range pod.Status.PodIPs {
		all = appendAddr(all, ip.IP)
	}
	slices.SortFunc(all, netip.Addr.Compare)
	return all
}

// nodeAddresses includes the first address of each pod range, from which the node sends into the tunnel.
func nodeAddresses(node *corev1.Node) (all []netip.Addr) {
	for _, a := range node.Status.Addresses {
		all = appendAddr(all, a.Address)
	}
	for _, r := range podRanges(node) {
		all = append(all, r.Addr())
	}
	return all
}

func podRanges(node *corev1.Node) []netip.Prefix {
	ranges, _ := parsePrefixes(append([]string{node.Spec.PodCIDR}, node.Spec.PodCIDRs...)) // a new Node has none
	return slices.Compact(ranges)
}

// appendAddr leaves out host names, and addresses that no packet has.
func appendAddr(to []netip.Addr, text string) []netip.Addr {
	a, err := netip.ParseAddr(text)
	if err != nil || a.Zone() != "" || a.Is4In6() {
		return to
	}
	return append(to, a)
}
