package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/internal/linux/privdir"
	"mknet/internal/wakeup"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/mknetd/internal/optional/cluster/controller"
	"mknet/mknetd/internal/optional/cluster/kubeapi"
	"mknet/spec/endpoint"
)

const (
	// reconcileEvery is how often mknetd checks its routes to other nodes.
	reconcileEvery = 30 * time.Second
	firstRetry     = time.Second
	// callTimeout limits a call that mknetd can do without.
	callTimeout = 5 * time.Second
)

// Config has the settings of a node, and a way to restart mknetd.
type Config struct {
	Kubeconfig    string   // empty: the service account of mknetd's pod
	Node          string   // this node's name in Kubernetes
	Direct        bool     // the network between the nodes can route pod addresses
	IPv6          bool     // new pods get an IPv6 address too
	HasIPv6       bool     // running pods have one, so their routes must stay without IPv6
	Port          int      // UDP port of the tunnel; 0: the usual one
	Socket        string   // of mknetd
	StateDir      string   // of mknetd
	ChildClasses  []string // RuntimeClasses for pods that are child kernels
	ClusterDomain string   // see controller.Config

	Encrypt       string // encryptPrefer or encryptRequire; other values mean never
	WireGuardPort int
	ClusterCIDRs  []netip.Prefix // contain the pod ranges of future nodes too

	// Restart ends mknetd. The next one uses the new pod range.
	Restart func()
}

// Reach tells the engine the pod ranges of other nodes, so that it neither masquerades packets to them nor lets a
// VPN take them.
type Reach func(context.Context, []netip.Prefix) error

// routesIPv6 returns true if the node routes the IPv6 pod ranges.
func (c Config) routesIPv6() bool { return c.IPv6 || c.HasIPv6 }

// Node is this host in the cluster.
type Node struct {
	cfg    Config
	log    *slog.Logger
	dir    *privdir.Dir
	client *kubeapi.Client

	nodes   nodeList
	changed wakeup.Signal // asks for a reconcile
	status  status
	monitor *tunnel.Monitor

	// After Start, only reconcileLoop uses these.
	memory      memory
	stored      topology
	wireGuard   tunnel.WireGuard
	verdicts    rangeVerdicts
	reachFailed bool // so the engine may have other ranges than memory

	work   sync.WaitGroup
	cancel context.CancelFunc
}

// Open reads the stored memory. It does not call the API server.
func Open(cfg Config, dir *privdir.Dir, log *slog.Logger) (*Node, error) {
	if err := cfg.checkIdentity(); err != nil {
		return nil, err
	}
	n := &Node{cfg: cfg, dir: dir, log: log, changed: wakeup.NewSignal(), monitor: tunnel.NewMonitor()}
	n.nodes.byUID = map[types.UID]tunnel.Node{}
	n.status.init()
	if cfg.Encrypt != encryptRequire || cfg.announcedSinceBoot() {
		n.status.openForPods()
	}
	if cfg.encrypts() {
		n.wireGuard = tunnel.WireGuard{Port: cfg.WireGuardPort, Required: cfg.Encrypt == encryptRequire}
	}
	err := n.load()
	if err != nil {
		return nil, err
	}
	n.client, err = kubeapi.Connect(cfg.Kubeconfig, log)
	if err != nil {
		return nil, err
	}
	n.verdicts.path, err = kubeapi.NewPath(n.client.Config, os.DirFS("/"))
	if err != nil {
		return nil, fmt.Errorf("kubernetes: %w", err)
	}
	return n, errors.Join(cfg.checkPorts(n.verdicts.path), n.loadVerdicts())
}

// OpenController activates the stored policies, see controller.Open. Pass the result to Start, also after an error.
func (n *Node) OpenController(core controller.Core) (*controller.Controller, error) {
	return controller.Open(controller.Config{
		Node:          n.cfg.Node,
		ChildClasses:  n.cfg.ChildClasses,
		ClusterDomain: n.cfg.ClusterDomain,
		Client:        n.client,
		Dir:           n.dir,
		Core:          core,
	}, n.log)
}

// Start watches the cluster. The node becomes Ready when it has routes to the others.
func (n *Node) Start(policies *controller.Controller, reach Reach) {
	ctx, cancel := context.WithCancel(context.Background())
	n.cancel = cancel
	nodes := n.client.Follow(ctx, kubeapi.Watch{
		Group: n.client.Core, Resource: "nodes", Kind: &corev1.Node{},
		Set: func(o metav1.Object) {
			policies.Set(o)
			n.setNode(o)
		},
		Remove: func(uid types.UID) {
			policies.Remove(uid)
			n.removeNode(uid)
		},
	})
	n.work.Go(func() { policies.Run(ctx, nodes) })
	n.work.Go(func() { n.reconcileLoop(ctx, nodes, reach) })
	if n.cfg.encrypts() {
		n.work.Go(func() { n.monitor.Run(ctx, n.log, n.changed.Send) })
	}
	n.work.Go(func() { // `nft flush ruleset` deletes the tunnel's guard
		datapath.FollowRules(ctx, n.log, n.changed.Send)
	})
	n.work.Go(func() { // systemd-networkd deletes our routes when it starts
		broken := func(err error) { n.log.Warn("subscribe again", "err", err) }
		usesIPv6 := func() bool { return false }
		host := links.New()
		host.WatchesAllLinks = true // the tunnel may have no route yet, and the node's address may be on a dummy link
		host.Watch(ctx, usesIPv6, n.changed.Send, func(endpoint.Generation) {}, broken)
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
	object := o.(*corev1.Node)
	node := describeNode(object)
	if n.cfg.Encrypt == encryptRequire { // otherwise a change of it would cost a reconcile for nothing
		node.State = stateOf(object)
	}
	before := n.nodes.set(o.GetUID(), node, o.GetName() == n.cfg.Node)
	if n.monitor.Connected() { // the state matters only without replies
		before.State = node.State
	}
	if before != node { // most updates of a Node are only heartbeats
		n.changed.Send()
	}
}

func (n *Node) removeNode(uid types.UID) {
	n.nodes.remove(uid)
	n.changed.Send()
}

// Purge removes the routes to other nodes and the tunnel's devices.
func Purge() error { return tunnel.Purge() }
