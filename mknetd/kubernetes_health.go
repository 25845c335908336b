package main

import (
	"context"
	"slices"

	"mknet/mknetd/internal/metrics"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Collect adds the metrics of the cluster.
func (n *node) Collect(to metrics.Scrape) {
	n.daemon.Collect(to)
	for state, count := range n.cluster.PeerStates() {
		to.Send("mknet_encryption_peers", float64(count), state)
	}
}

// Health adds the state of the cluster. Pods and children share one range here, and a few
// scattered pods leave no /30 for a child. That blocks nothing else, and is worth a word only
// on a node with children.
func (n *node) Health(ctx context.Context) api.Health {
	h := n.daemon.Health(ctx)
	if i := slices.IndexFunc(h.Causes, func(c api.HealthCause) bool { return c.Code == "pool-exhausted" }); i >= 0 {
		h.Causes[i].Blocks, h.Causes[i].Message = false, "the node's pod range has no free /30 for another child kernel"
		if !slices.ContainsFunc(n.store.List(), func(ep endpoint.Endpoint) bool { return ep.Mode.IsChild() }) {
			h.Causes = slices.Delete(h.Causes, i, i+1)
		}
		h.Ready = !slices.ContainsFunc(h.Causes, func(c api.HealthCause) bool { return c.Blocks })
	}
	if err := n.cluster.Joined(); err != nil {
		h.Causes = append(h.Causes, api.HealthCause{Code: api.CauseNotJoined, Message: "this node has not joined the cluster: " + err.Error()})
	}
	return h
}
