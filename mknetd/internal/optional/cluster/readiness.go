package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/mknetd/internal/optional/cluster/controller"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// isolationWait is how long an ADD on a new node waits for the first reply of a peer.
const isolationWait = time.Second

// errIsolated needs no retry: the monitor or the Nodes' watch reports its end.
var errIsolated = errors.New("kubernetes.encrypt is require")

// checkIsolation returns errIsolated if "require" cuts this node off from all nodes that should reply.
// connected is the monitor's verdict.
func checkIsolation(t tunnel.Topology, connected bool) error {
	if !t.Encryption.Required || connected {
		return nil
	}
	var keyed, keyless []tunnel.Node
	for _, m := range t.Others {
		obstacle := t.Encryption.Obstacles[m.Name]
		stale := obstacle == tunnel.SharedKey || obstacle == tunnel.SharedAddress
		switch {
		case stale || m.State == tunnel.Down:
		case m.Key != "" && obstacle != tunnel.BadKey:
			keyed = append(keyed, m)
		case m.State == tunnel.Serving: // the nodes of a new cluster have no key and no pods yet
			keyless = append(keyless, m)
		}
	}
	switch {
	case len(keyed) > 0:
		return fmt.Errorf("%w, and no other node replies through WireGuard: tried %s. "+
			"Open UDP port %d between the nodes, and ask doctor",
			errIsolated, nodeNames(keyed, maxNamedNodes), t.Encryption.Port)
	case len(keyless) > 0:
		return fmt.Errorf("%w, and the nodes that run pods have no key: %s. Roll out prefer first",
			errIsolated, nodeNames(keyless, maxNamedNodes))
	case t.Self.Key != t.Encryption.PublicKey:
		// The watch brings all earlier keys before ours. So if nodes start together, only one finds itself alone.
		return fmt.Errorf("%w, and the Node does not show its key yet", errIsolated)
	}
	return nil
}

// stateOf tells a dead node from one behind a firewall: there, kubelet still reports to the API server.
func stateOf(node *corev1.Node) tunnel.State {
	var ready, network corev1.NodeCondition
	for _, c := range node.Status.Conditions {
		switch c.Type {
		case corev1.NodeReady:
			ready = c
		case corev1.NodeNetworkUnavailable:
			network = c
		}
	}
	// kubelet has one reason for all causes, so only its message shows that it waits for the CNI list.
	waitsForNetwork := strings.Contains(ready.Message, "NetworkReady=false") //nolint:gocritic // kubelet's message
	switch {
	case ready.Status == corev1.ConditionUnknown, ready.Status == corev1.ConditionFalse && !waitsForNetwork:
		return tunnel.Down
	case ready.Status != corev1.ConditionFalse && network.Reason == reasonServes:
		return tunnel.Serving
	}
	return tunnel.Joining
}

// repelPods keeps the scheduler away while Admit refuses pods: after a reboot the node still has its
// CNI list, so it is Ready. The taint of this condition evicts nothing, and announce ends it.
func (n *Node) repelPods(ctx context.Context) (done bool) {
	select {
	case <-n.status.takesPods:
		return true
	default:
	}
	const message = "kubernetes.encrypt is require, and no other node has replied through WireGuard yet"
	err := n.setNetworkUnavailable(ctx, corev1.ConditionTrue, "MknetIsolated", message)
	if err != nil {
		n.log.Warn("the scheduler may send pods that cannot start", "err", err)
	}
	return err == nil
}

// Admit waits until a pod may start, and returns its mode. A node that has been isolated since its boot
// takes no pods. One that has worked goes on, because its peers may be the ones that have failed.
func (n *Node) Admit(ctx context.Context, policies *controller.Controller, pod endpoint.Pod) (endpoint.Mode, error) {
	if pod.UID != "" {
		select {
		case <-n.status.takesPods:
		case <-time.After(isolationWait):
			if err := n.Joined(policies); err != nil {
				return "", api.Retryablef(api.Unavailable, "this node takes no pods yet: %v", err)
			}
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
	return policies.Admit(ctx, pod)
}
