package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/cluster/controller"
	"mknet/mknetd/internal/cluster/kubeapi"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/spec/privdir"
)

const (
	memoryFile = "node.json"
	maxMemory  = 1 << 20
	// checkEvery is how often mknetd checks its routes to other nodes.
	checkEvery = 30 * time.Second
	firstRetry = time.Second
	// askWait limits a call that mknetd can do without.
	askWait = 5 * time.Second
)

type Config struct {
	Kubeconfig   string   // empty: the service account of mknetd's pod
	Node         string   // this node's name in Kubernetes
	Direct       bool     // the network between the nodes can route pod addresses
	IPv6         bool     // new pods get an IPv6 address too
	HasIPv6      bool     // running pods have one, so their routes must stay without IPv6
	Port         int      // UDP port of the tunnel; 0: the usual one
	Socket       string   // of mknetd
	StateDir     string   // of mknetd
	ChildClasses []string // RuntimeClasses for pods that are child kernels

	Encrypt       string // encryptPrefer or encryptRequire; other values mean never
	WireGuardPort int
	ClusterCIDRs  []netip.Prefix // contain the pod ranges of future nodes too

	// Restart ends mknetd. The next one uses the new pod range.
	Restart func()
	// Reach tells the engine the pod ranges of other nodes, so that it neither
	// masquerades packets to them nor lets a VPN take them.
	Reach func(context.Context, []netip.Prefix) error
	// Documents enforces the NetworkACLs, SecurityGroups and Attachments of the cluster,
	// and reports faults of others.
	Documents func(documents []policy.Object, faults []string)
}

// memory is stored, so that mknetd can restart without the API server.
type memory struct {
	Node   string         `json:"node"`
	Range  netip.Prefix   `json:"range,omitzero"`
	Others []netip.Prefix `json:"others"` // pod ranges of the other nodes, merged
	// Releases without IPv6 skip these.
	Range6  netip.Prefix   `json:"range6,omitzero"`
	Others6 []netip.Prefix `json:"others6,omitempty"`

	Seen []netip.Prefix `json:"seen,omitempty"` // see seenRanges
}

// routesIPv6 returns true if the node routes the IPv6 pod ranges.
func (c Config) routesIPv6() bool { return c.IPv6 || c.HasIPv6 }

// Node is this host in the cluster.
type Node struct {
	cfg    Config
	log    *slog.Logger
	dir    *privdir.Dir
	client *kubeapi.Client
	memory memory // after Start only keep uses it

	published topology     // after Open only keep uses it
	wireGuard wireGuard    // only keep uses it
	mtuBytes  atomic.Int64 // of packets to pods of other nodes; 0: not known yet

	policies *controller.Controller // from Enforce

	mu      sync.Mutex // protects the fields below
	trouble error      // why keep has not connected the node
	self    machine
	peers   map[types.UID]machine // all nodes, with this one
	changed wakeup.Signal         // wakes keep

	peerStates map[string]int // protected by mu; replaced, never changed

	work   sync.WaitGroup
	cancel context.CancelFunc
}

// Open reads the stored memory. It does not call the API server.
func Open(cfg Config, dir *privdir.Dir, log *slog.Logger) (*Node, error) {
	if err := cfg.checkIdentity(); err != nil {
		return nil, err
	}
	n := &Node{
		cfg: cfg, dir: dir, log: log, peers: map[types.UID]machine{}, changed: wakeup.NewSignal(), trouble: errNotListed,
	}
	text, err := dir.Read(memoryFile, maxMemory)
	if err == nil {
		err = json.Unmarshal(text, &n.memory)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("remembered pod range: %w", err)
	}
	if n.memory.Node != cfg.Node {
		n.memory = memory{Node: cfg.Node}
	}
	if text, err := dir.Read(topologyFile, maxMemory); err == nil && json.Unmarshal(text, &n.published) == nil {
		n.mtuBytes.Store(int64(n.published.MTUBytes)) // for an ADD that comes before keep
	}
	n.client, err = kubeapi.Connect(cfg.Kubeconfig, log)
	return n, err
}

func (n *Node) remember() error {
	text, err := json.Marshal(n.memory)
	if err != nil {
		return err
	}
	return n.dir.Publish(memoryFile, append(text, '\n'), privdir.Synced)
}

// WaitForRange returns when this node has a pod range.
func (n *Node) WaitForRange(ctx context.Context) error {
	if n.memory.Range.IsValid() && n.cfg.IPv6 && !n.memory.Range6.IsValid() {
		// An earlier release has not stored it. If the API server is away, keep restarts mknetd later.
		asking, cancel := context.WithTimeout(ctx, askWait)
		defer cancel()
		if self, err := n.ask(asking); err == nil && self.Range == n.memory.Range {
			return n.take(self)
		}
	}
	for last := ""; !n.memory.Range.IsValid(); {
		self, err := n.ask(ctx)
		switch {
		case self.Range.IsValid():
			return n.take(self)
		case self.IPv6.Range.IsValid(): // Kubernetes never adds a range to a Node
			return self.check(n.cfg)
		case err == nil:
			err = errors.New("it has no IPv4 podCIDR yet (kube-controller-manager gives it, with --allocate-node-cidrs)")
		}
		if err.Error() != last {
			n.log.Info("waiting for the pod range of this node", "node", n.cfg.Node, "err", err)
			last = err.Error()
		}
		select {
		case <-time.After(firstRetry):
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// ask reads this node from the API server.
func (n *Node) ask(ctx context.Context) (machine, error) {
	var node corev1.Node
	err := n.client.Core.Get().Resource("nodes").Name(n.cfg.Node).Do(ctx).Into(&node)
	return machineOf(&node), err
}

// take stores the pod ranges of this node.
func (n *Node) take(self machine) error {
	n.memory.Range, n.memory.Range6 = self.Range, self.IPv6.Range
	return n.remember()
}

// Remembered returns the stored pod range of this node, and those of the others in both families.
func (n *Node) Remembered() (own netip.Prefix, others []netip.Prefix) {
	if !n.cfg.routesIPv6() {
		return n.memory.Range, n.memory.Others
	}
	return n.memory.Range, slices.Concat(n.memory.Others, n.memory.Others6)
}

// Range6 returns the IPv6 range for new pods. It is invalid if they get IPv4 only.
func (n *Node) Range6() netip.Prefix {
	if !n.cfg.IPv6 || !holds(n.memory.Range6, n.memory.Range) {
		return netip.Prefix{}
	}
	return n.memory.Range6
}

// holds returns true if range6 has a twin for each address of range4.
func holds(range6, range4 netip.Prefix) bool {
	return range6.IsValid() && 128-range6.Bits() >= 32-range4.Bits()
}

// Enforce activates the stored policies, see controller.Open. Call it before Start.
func (n *Node) Enforce(to controller.Enforcer, endpoints controller.Endpoints) (*controller.Controller, error) {
	var err error
	n.policies, err = controller.Open(controller.Config{
		Node: n.cfg.Node, ChildClasses: n.cfg.ChildClasses, Client: n.client, Dir: n.dir,
		Enforcer: to, Endpoints: endpoints, Documents: n.cfg.Documents,
	}, n.log)
	return n.policies, err
}

// Start watches the cluster. The node becomes Ready when it has routes to the others.
func (n *Node) Start() {
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	nodes := n.client.Follow(ctx, kubeapi.Watch{
		Group: n.client.Core, Resource: "nodes", Kind: &corev1.Node{},
		Set: n.setNode, Remove: n.removeNode,
	})
	n.work.Go(func() { n.policies.Run(ctx, nodes) })
	n.work.Go(func() { n.keep(ctx, nodes) })
	n.work.Go(func() { // `nft flush ruleset` deletes the tunnel's guard
		datapath.FollowRules(ctx, n.log, n.look)
	})
	n.work.Go(func() { // systemd-networkd deletes our routes when it starts
		links.New().Watch(ctx, n.look, func(endpoint.Generation) {}, func(err error) { n.log.Warn("subscribe again", "err", err) })
	})
}

// Close stops watching. The VXLAN device and the routes stay.
func (n *Node) Close() {
	if n.cancel != nil {
		n.cancel()
	}
	n.work.Wait()
	n.client.Wait()
}

func (n *Node) setNode(o metav1.Object) {
	n.policies.Set(o)
	p := machineOf(o.(*corev1.Node))
	n.mu.Lock()
	defer n.mu.Unlock()
	if o.GetName() == n.cfg.Node {
		n.self = p
	}
	n.setPeer(o.GetUID(), p)
}

func (n *Node) removeNode(uid types.UID) {
	n.policies.Remove(uid)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.setPeer(uid, machine{})
}

// setPeer wakes keep if a node's address, range or key has changed. Most updates of a Node
// are only heartbeats.
func (n *Node) setPeer(uid types.UID, p machine) {
	if n.peers[uid] == p {
		return
	}
	n.peers[uid] = p
	if p == (machine{}) {
		delete(n.peers, uid)
	}
	n.look()
}

// look makes keep compare nodes and routes now.
func (n *Node) look() { n.changed.Send() }
