package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"mknet/spec/privdir"
)

// topologyFile tells Probe, which runs in another process, where to send packets.
const topologyFile = "nodes.json"

// topology is the cluster as this node has routed it.
type topology struct {
	Self     machine
	Others   []machine
	Port     int // of the tunnel; 0 with direct routes
	MTUBytes int // of packets between pods of two nodes
}

var errNotListed = errors.New("the API server has not listed all nodes, pods and policies yet")

// Joined returns nil if the node has its routes, its CNI list and the cluster's policies.
func (n *Node) Joined() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.trouble == nil && !n.podsListed.Load() {
		return errNotListed
	}
	return n.trouble
}

// PodMTU returns the MTU of a new pod. Its packets must fit both the egress and the way to
// other nodes. That way may be another NIC.
func (n *Node) PodMTU(egressBytes int) int {
	between := int(n.mtuBytes.Load())
	if between == 0 && !n.cfg.Direct {
		return egressBytes - HeaderBytes
	}
	return min(egressBytes, cmp.Or(between, egressBytes))
}

// keep updates the routes to the other nodes, and then makes the node Ready.
func (n *Node) keep(ctx context.Context, listed <-chan struct{}) {
	if !wait(ctx, listed) {
		return
	}
	var announced machine
	for {
		self, others := n.machines()
		err := n.reach(ctx, self, others)
		if err == nil && self == announced {
			err = followList()
		} else if err == nil {
			if err = n.announce(ctx); err == nil {
				announced = self
			}
		}
		if ctx.Err() != nil {
			return
		}
		n.setTrouble(err)
		pause := checkEvery
		if err != nil {
			pause = firstRetry
		}
		select {
		case <-n.changed:
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

func (n *Node) setTrouble(err error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err != nil && (n.trouble == nil || err.Error() != n.trouble.Error()) {
		n.log.Error("cannot connect this node to the others, trying again", "err", err)
	}
	n.trouble = err
}

// machines returns this node and, by name, the others that can have a route. The Node of a
// replaced machine may still claim our address or range.
func (n *Node) machines() (self machine, others []machine) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, m := range n.peers {
		if m.Addr.IsValid() && m.Range.IsValid() && m.Addr != n.self.Addr && !m.Range.Overlaps(n.self.Range) {
			others = append(others, m)
		}
	}
	slices.SortFunc(others, func(a, b machine) int { return cmp.Compare(a.Name, b.Name) })
	return n.self, others
}

// reach updates firewall and routes for the current nodes.
func (n *Node) reach(ctx context.Context, self machine, others []machine) error {
	if !self.Addr.IsValid() || !self.Range.IsValid() {
		return fmt.Errorf("node %s needs an InternalIP or ExternalIP, and a podCIDR (IPv4)", n.cfg.Node)
	}
	if self.Range != n.memory.Range {
		n.log.Warn("this node has another pod range now: mknetd restarts", "range", self.Range.String(), "was", n.memory.Range.String())
		n.memory.Range = self.Range
		defer n.cfg.Restart()
		return n.remember()
	}
	var peers []peer
	var ranges []netip.Prefix
	for _, m := range others {
		peers, ranges = append(peers, m.peer), append(ranges, m.Range)
	}
	if ranges = merge(ranges); !slices.Equal(ranges, n.memory.Others) {
		if err := n.cfg.Reach(ctx, ranges); err != nil {
			return err
		}
		n.memory.Others = ranges
		if err := n.remember(); err != nil {
			return err
		}
	}
	under, err := findUnderlay(self.Addr)
	if err != nil {
		return err
	}
	now := topology{Self: self, Others: others, MTUBytes: under.mtuBytes}
	if !n.cfg.Direct {
		now.Port, now.MTUBytes = cmp.Or(n.cfg.Port, vxlanPort), under.mtuBytes-HeaderBytes
	}
	n.mtuBytes.Store(int64(now.MTUBytes))
	err = routeOwnRange(self.Range) // first: our earlier range may be that of a peer now
	if n.cfg.Direct {
		return errors.Join(err, routeDirectly(peers), n.publish(now))
	}
	return errors.Join(err, routeByTunnel(self.peer, under, now.Port, peers), n.publish(now))
}

func (n *Node) publish(now topology) error {
	if reflect.DeepEqual(now, n.published) {
		return nil
	}
	text, err := json.Marshal(now)
	if err == nil {
		err = n.dir.Publish(topologyFile, append(text, '\n'), privdir.Synced)
	}
	if err == nil {
		n.published = now
	}
	return err
}
