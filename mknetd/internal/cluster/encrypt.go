package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"mknet/mknetd/internal/kernel/links"
)

// WireGuard carries the packets of the VXLAN device, and nothing else. The routes to pods stay
// on the VXLAN device, because the kernel ends a masqueraded connection if its interface changes.
// Each pass of keep takes these steps, in an order that loses no packet:
//
//  1. wireGuard.update makes the device and its peers, and chooses the way to each node.
//  2. routeByTunnel switches each node in one step, by its forwarding entry.
//  3. publishKey invites the other nodes, or tells them to stop.
//  4. A later pass removes the peers that are no longer used, and last the device.

const (
	wireDevice = links.ClusterWireGuard
	// wireHeaderBytes is what WireGuard adds: IPv4, UDP, its header and its tag.
	wireHeaderBytes = 20 + 8 + 16 + 16
	// keyAnnotation of a Node has its public key. The private key is only in the device.
	keyAnnotation = "mknet.internal/wireguard-key"

	encryptPrefer, encryptRequire = "prefer", "require"
)

func (c Config) encrypts() bool { return c.Encrypt == encryptPrefer || c.Encrypt == encryptRequire }

// headerBytes is what the tunnel adds to a pod's packet.
func (c Config) headerBytes() int {
	if c.encrypts() {
		return HeaderBytes + wireHeaderBytes
	}
	return HeaderBytes
}

// obstacle is the reason why WireGuard does not carry the packets to a node.
type obstacle string

const (
	noDevice      obstacle = "no-device"
	noKey         obstacle = "no-key"
	badKey        obstacle = "bad-key"
	sharedKey     obstacle = "shared-key"
	sharedAddress obstacle = "shared-address"
	noHandshake   obstacle = "no-handshake"
	firewalled    obstacle = "firewalled"
)

// encryption is the result of wireGuard.update. The zero value is a node without WireGuard.
type encryption struct {
	Port        int                 // of WireGuard; not 0 while other nodes may send through it
	Required    bool                // nothing may travel in clear
	HeaderBytes int                 // that the VXLAN device leaves for WireGuard
	Obstacles   map[string]obstacle `json:",omitempty"` // by the name of the node
	Fault       string              `json:",omitempty"` // explains noDevice

	key  string             // the public key for our Node
	hops map[netip.Addr]hop // through WireGuard, by the address of the node
}

// hopTo returns the way to a node, and false if there is none.
func (e encryption) hopTo(p machine) (hop, bool) {
	if h, encrypted := e.hops[p.Addr]; encrypted {
		return h, true
	}
	return hop{to: p.Addr}, !e.Required
}

// PeerStates counts the other nodes by the way of packets to them: "encrypted", "clear" or
// "blocked". It is empty without encryption.
func (n *Node) PeerStates() map[string]int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.peerStates
}

// reportEncryption updates PeerStates, and logs a new fault.
func (n *Node) reportEncryption(now topology) {
	e := now.Encryption
	if !n.cfg.encrypts() {
		return
	}
	states := map[string]int{"encrypted": len(now.Others) - len(e.Obstacles), "clear": len(e.Obstacles), "blocked": 0}
	if e.Required {
		states["clear"], states["blocked"] = 0, len(e.Obstacles)
	} else if e.Fault != "" && e.Fault != n.published.Encryption.Fault {
		n.log.Warn("packets to other nodes are not encrypted", "err", e.Fault)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.peerStates = states
}

// publishKey writes the key into our Node. An empty key removes the annotation.
func (n *Node) publishKey(ctx context.Context, self machine, key string) error {
	if key == self.key {
		return nil
	}
	annotations := map[string]any{keyAnnotation: nil}
	if key != "" {
		annotations[keyAnnotation] = key
	}
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": annotations}})
	if err == nil { // the status of a Node includes its annotations, so mknetd needs no further right
		err = n.client.Core.Patch(types.StrategicMergePatchType).Resource("nodes").Name(n.cfg.Node).SubResource("status").Body(patch).Timeout(askWait).Do(ctx).Error()
	}
	if err != nil {
		return fmt.Errorf("annotation %s of node %s: %w", keyAnnotation, n.cfg.Node, err)
	}
	return nil
}

// unencrypted names each node to which WireGuard carries nothing, with one Outage for each cause.
func (t topology) unencrypted() (found []Outage) {
	e, effect := t.Encryption, "packets of pods travel in clear: "
	if e.Required {
		effect = "packets of pods are dropped, because they cannot be encrypted: "
	}
	const deleteOld = "delete the Node of a machine that is gone: kubectl delete node NAME"
	for _, c := range []struct {
		obstacle
		what, do string
	}{
		{noDevice, e.Fault, "fix that on this node; mknetd keeps trying"},
		{noKey, "the other node has published no key", "set kubernetes.encrypt there too, and ask doctor there"},
		{badKey, "the other Node's annotation " + keyAnnotation + " is not a key", "see if mknetd runs there, and if another program writes that annotation"},
		{sharedKey, "two Nodes have the same key", deleteOld + ". Give a cloned machine a new key: ip link delete " + wireDevice},
		{sharedAddress, "two Nodes have the same address or pod range", deleteOld},
		{noHandshake, "WireGuard gets no handshake", fmt.Sprintf("see if mknetd runs there, and open UDP port %d between the nodes, in both directions", e.Port)},
		{firewalled, "WireGuard works, but the tunnel's packets inside it get no reply", t.firewallAdvice()},
	} {
		nodes := slices.DeleteFunc(slices.Clone(t.Others), func(m machine) bool { return e.Obstacles[m.Name] != c.obstacle })
		found = append(found, t.outage(nodes, len(nodes), effect+c.what, c.do)...)
	}
	return found
}

func (t topology) firewallAdvice() string {
	return fmt.Sprintf("let the firewalls of both nodes accept UDP port %d from all addresses on the interface %s", t.Port, wireDevice)
}

// pause returns the time until the next pass. WireGuard does not report handshakes, so mknetd
// looks often after a change, and ever less often if a node stays silent.
func (w *wireGuard) pause() time.Duration {
	if !w.waiting && len(w.unused) == 0 {
		return checkEvery
	}
	return min(max(time.Since(w.changed)/4, firstRetry), checkEvery)
}
