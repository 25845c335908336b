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
	"strings"
	"time"

	"mknet/spec/endpoint"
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

	Encryption encryption     `json:",omitzero"`
	Unfenced   []netip.Prefix `json:",omitempty"`
}

var errNotListed = errors.New("the API server has not listed all nodes, pods and policies yet")

// Joined returns nil if the node has its routes, its CNI list and the cluster's policies.
func (n *Node) Joined() error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.trouble == nil && !n.policies.PodsListed() {
		return errNotListed
	}
	return n.trouble
}

// PodMTU returns the MTU of a new pod. Its packets must fit both the egress and the way to
// other nodes. That way may be another NIC.
func (n *Node) PodMTU(egressBytes int) int {
	between := int(n.mtuBytes.Load())
	if between == 0 && !n.cfg.Direct {
		return egressBytes - n.cfg.headerBytes()
	}
	return min(egressBytes, cmp.Or(between, egressBytes))
}

// keep updates the routes to the other nodes, and then makes the node Ready.
func (n *Node) keep(ctx context.Context, listed <-chan struct{}) {
	if !n.guardUntil(ctx, listed) {
		return
	}
	var announced machine
	for {
		self, others := n.machines()
		err := n.reach(ctx, self, others)
		self.key = "" // a new key needs no announcement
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
		pause := n.wireGuard.pause()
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

// guardUntil repairs the guard and the fences of the stored nodes until the API server has listed
// the present ones. The tunnel outlives a flush, and the fence of a wrong clusterCIDRs may hide the
// API server. It returns false if ctx ends.
func (n *Node) guardUntil(ctx context.Context, listed <-chan struct{}) bool {
	for stored := n.published; ; {
		if stored.Port != 0 && n.memory.Range.IsValid() && stored.Self.Range == n.memory.Range {
			under, err := findUnderlay(stored.Self.Addr)
			if err == nil {
				stored.Encryption.Required = n.cfg.Encrypt == encryptRequire
				err = guard(stored.Self, under.local, stored.Port, stored.Others, stored.Encryption)
			}
			n.setTrouble(cmp.Or(err, n.fence(stored), errNotListed))
		}
		select {
		case <-listed:
			return true
		case <-n.changed:
		case <-time.After(checkEvery):
		case <-ctx.Done():
			return false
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
			if !n.cfg.routesIPv6() || !n.self.IPv6.Range.IsValid() || m.IPv6.Range.Overlaps(n.self.IPv6.Range) {
				m.IPv6 = peer{}
			}
			others = append(others, m)
		}
	}
	slices.SortFunc(others, func(a, b machine) int { return cmp.Compare(a.Name, b.Name) })
	return n.self, others
}

// check returns an error if this node cannot be a part of the cluster.
func (m machine) check(cfg Config) error {
	const alone = "mknet does not support IPv6 alone"
	switch {
	case !m.Range.IsValid() && m.IPv6.Range.IsValid():
		return fmt.Errorf("node %s has only the IPv6 pod range %s, and %s: add an IPv4 range to --cluster-cidr of kube-controller-manager, and let the node join again", cfg.Node, m.IPv6.Range, alone)
	case !m.Addr.IsValid() && m.IPv6.Addr.IsValid():
		return fmt.Errorf("node %s has only the IPv6 address %s, and %s: add an IPv4 address to --node-ip of kubelet", cfg.Node, m.IPv6.Addr, alone)
	case !m.Addr.IsValid() || !m.Range.IsValid():
		return fmt.Errorf("node %s needs an InternalIP or ExternalIP, and a podCIDR (IPv4)", cfg.Node)
	}
	return nil
}

// checkIPv6 returns an error if IPv6 cannot work on a node that has a range for it.
func (m machine) checkIPv6(cfg Config, mtuBytes int) error {
	switch {
	case !m.IPv6.Range.IsValid():
	case !holds(m.IPv6.Range, m.Range):
		return fmt.Errorf("node %s: its pod range %s has fewer addresses than %s: lower --node-cidr-mask-size-ipv6 of kube-controller-manager, and let the node join again", cfg.Node, m.IPv6.Range, m.Range)
	case cfg.Direct && !m.IPv6.Addr.IsValid():
		return fmt.Errorf("node %s has no IPv6 address, which direct routes need: add one to --node-ip of kubelet, or set kubernetes.routes: vxlan", cfg.Node)
	case mtuBytes < endpoint.MinMTU6:
		return fmt.Errorf("packets between pods can have %d bytes, and IPv6 needs %d: raise the MTU of the NIC with %s", mtuBytes, endpoint.MinMTU6, m.Addr)
	}
	return nil
}

// reachRanges gives the pod ranges of the other nodes to the engine, and stores them.
func (n *Node) reachRanges(ctx context.Context, others []machine) error {
	var ranges, ranges6 []netip.Prefix
	for _, m := range others {
		ranges, ranges6 = append(ranges, m.Range), append(ranges6, m.ranges()[1:]...)
	}
	ranges, ranges6 = merge(ranges), merge(ranges6)
	seen := n.seenRanges()
	if slices.Equal(ranges, n.memory.Others) && slices.Equal(ranges6, n.memory.Others6) && (seen != nil || n.memory.Seen == nil) {
		return nil
	}
	if err := n.cfg.Reach(ctx, slices.Concat(ranges, ranges6)); err != nil {
		return err
	}
	n.memory.Others, n.memory.Others6, n.memory.Seen = ranges, ranges6, seen
	return n.remember()
}

// reach updates firewall and routes for the current nodes.
func (n *Node) reach(ctx context.Context, self machine, others []machine) error {
	if err := self.check(n.cfg); err != nil {
		return err
	}
	if self.Range != n.memory.Range || n.cfg.IPv6 && self.IPv6.Range != n.memory.Range6 {
		was := machine{peer: peer{Range: n.memory.Range}, IPv6: peer{Range: n.memory.Range6}}
		n.log.Warn("this node has another pod range now: mknetd restarts", "range", joined(self.ranges()), "was", joined(was.ranges()))
		defer n.cfg.Restart()
		return n.take(self)
	}
	if !n.cfg.routesIPv6() {
		self.IPv6 = peer{}
	}
	if err := n.reachRanges(ctx, others); err != nil {
		return err
	}
	under, err := findUnderlay(self.Addr)
	if err != nil {
		return err
	}
	now := topology{Self: self, Others: others, MTUBytes: under.mtuBytes, Unfenced: n.unfenced()}
	if !n.cfg.Direct {
		now.Port, now.MTUBytes = cmp.Or(n.cfg.Port, vxlanPort), under.mtuBytes-n.cfg.headerBytes()
	}
	n.mtuBytes.Store(int64(now.MTUBytes))
	unfit := self.checkIPv6(n.cfg, now.MTUBytes)
	if unfit != nil { // running pods keep IPv4
		now.Self.IPv6 = peer{}
		for i := range now.Others {
			now.Others[i].IPv6 = peer{}
		}
	}
	err = errors.Join(unfit, n.fence(now)) // first: our earlier range may be that of a peer now
	if n.cfg.Direct {
		return errors.Join(err, routeDirectly(now.Others), n.publish(now), n.publishKey(ctx, self, ""))
	}
	e, failed := n.wireGuard.update(ctx, n.cfg, now, under)
	err = errors.Join(err, failed, routeByTunnel(now.Self, under, now.Port, now.Others, e))
	now.Encryption = e
	n.reportEncryption(now)
	return errors.Join(err, n.publish(now), n.publishKey(ctx, self, e.key))
}

func joined(ranges []netip.Prefix) string { return strings.Trim(fmt.Sprint(ranges), "[]") }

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
