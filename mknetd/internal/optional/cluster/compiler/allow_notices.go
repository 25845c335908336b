package compiler

import (
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// Notice says that an allow list opens sites which it does not name. Many good lists do, so a notice is
// no fault: all pods of a namespace share one Event, and mknetd does not renew it.
type Notice struct{ Namespace, Message string }

// Notices returns one pod for each notice.
func (c *Compiler) Notices() map[Notice]corev1.ObjectReference {
	all := map[Notice]corev1.ObjectReference{}
	for m := range c.local {
		if m.allow == nil {
			continue
		}
		hasPods := func(network netip.Prefix) bool { return slices.ContainsFunc(m.addresses, network.Contains) }
		if i := slices.IndexFunc(m.allow.networks, hasPods); i >= 0 {
			message := m.allow.networks[i].String() +
				" opens all pods of that network. A listed Service does not need it"
			all[Notice{m.object.Namespace, message}] = *m.object
		}
		if m.allow.otherSites != "" {
			all[Notice{m.object.Namespace, m.allow.otherSites}] = *m.object
		}
	}
	return all
}
