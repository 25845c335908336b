package policy

import (
	"errors"
	"slices"

	"mknet/mknetd/internal/names/resolver"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

// Releases before 0.5 ignore the allow list of a pod. So its record names the list in Needs, and
// they block the endpoint instead.

func needsList(ep *endpoint.Endpoint) bool {
	return slices.Contains(ep.Needs, records.FeatureAllowList)
}

// Listed returns the endpoints whose pods have an allow list.
func (n *Manager) Listed() []endpoint.Endpoint { return n.store.Select(needsList) }

// NoteList writes into a record whether its pod has an allow list.
func (n *Manager) NoteList(ep endpoint.Endpoint) (endpoint.Endpoint, error) {
	listed := n.enforcer.HasList(n.enforcedEndpoint(ep))
	if listed == needsList(&ep) {
		return ep, nil
	}
	return n.store.Update(ep.Generation, func(ep *endpoint.Endpoint) {
		ep.Needs = slices.DeleteFunc(slices.Clone(ep.Needs), func(name string) bool { return name == records.FeatureAllowList })
		if listed {
			ep.Needs = append(ep.Needs, records.FeatureAllowList)
		}
	})
}

// FollowLists does the slow work after allow lists have changed. used: a pod has one.
func (n *Manager) FollowLists(used bool) (err error) {
	if dp := n.Datapath(); used && dp != nil {
		resolver.Follow(resolver.ControlSocket(n.cfg.Socket))
		_ = dp.EnableTLS() // now, so that a warm pod gets its first name sooner; the enforcer reports an error
	}
	for _, ep := range n.store.Select(func(ep *endpoint.Endpoint) bool { return ep.State == endpoint.Ready && (used || needsList(ep)) }) {
		_, failed := n.NoteList(ep)
		err = errors.Join(err, failed)
	}
	return err
}
