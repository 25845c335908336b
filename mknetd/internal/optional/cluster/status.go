package cluster

import (
	"cmp"
	"errors"
	"sync"
	"sync/atomic"

	"mknet/mknetd/internal/optional/cluster/controller"
)

var errNotListed = errors.New("the API server has not listed all nodes, pods and policies yet")

// status has the results of the last reconcile, for other goroutines.
type status struct {
	mtuBytes atomic.Int64 // of packets to pods of other nodes; 0: not known yet

	takesPods   chan struct{} // see Admit
	openForPods func()        // closes takesPods once

	mu         sync.Mutex     // protects the fields below
	err        error          // why the node is not connected to the others
	peerStates map[string]int // replaced, never changed
}

func (s *status) init() {
	s.err = errNotListed
	s.takesPods = make(chan struct{})
	s.openForPods = sync.OnceFunc(func() { close(s.takesPods) })
}

// Joined returns nil if the node has its routes, its CNI list and the cluster's policies, and is not isolated.
func (n *Node) Joined(policies *controller.Controller) error {
	n.status.mu.Lock()
	defer n.status.mu.Unlock()
	if n.status.err == nil && !policies.PodsListed() {
		return errNotListed
	}
	return n.status.err
}

func (n *Node) reportError(err error) {
	n.status.mu.Lock()
	defer n.status.mu.Unlock()
	isNew := err != nil && (n.status.err == nil || err.Error() != n.status.err.Error())
	if isNew && errors.Is(err, errIsolated) { // each start passes through this state
		n.log.Info("waiting for the other nodes", "err", err)
	} else if isNew {
		n.log.Error("cannot connect this node to the others, trying again", "err", err)
	}
	n.status.err = err
}

// PodMTU returns the MTU of a new pod. Its packets must fit both the egress and the way to
// other nodes. That way may be another NIC.
func (n *Node) PodMTU(egressBytes int) int {
	between := int(n.status.mtuBytes.Load())
	if between == 0 && !n.cfg.Direct {
		return egressBytes - n.cfg.headerBytes()
	}
	return min(egressBytes, cmp.Or(between, egressBytes))
}

// PeerStates counts the other nodes by the way of packets to them: "encrypted", "clear" or
// "blocked". It is empty without encryption.
func (n *Node) PeerStates() map[string]int {
	n.status.mu.Lock()
	defer n.status.mu.Unlock()
	return n.status.peerStates
}

// reportEncryption updates PeerStates, and logs a new fault.
func (n *Node) reportEncryption(now topology) {
	e := now.Encryption
	if !n.cfg.encrypts() {
		return
	}
	states := map[string]int{"encrypted": len(now.Others) - len(e.Obstacles), "clear": 0, "blocked": 0}
	if e.Required {
		states["blocked"] = len(e.Obstacles)
	} else {
		states["clear"] = len(e.Obstacles)
	}
	if !e.Required && e.Fault != "" && e.Fault != n.stored.Encryption.Fault {
		n.log.Warn("packets to other nodes are not encrypted", "err", e.Fault)
	}
	n.status.mu.Lock()
	defer n.status.mu.Unlock()
	n.status.peerStates = states
}
