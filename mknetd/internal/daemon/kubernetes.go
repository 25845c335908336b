package daemon

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"os"
	"slices"
	"syscall"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/flows"
	"mknet/mknetd/internal/metrics"
	"mknet/mknetd/internal/optional/cluster"
	"mknet/mknetd/internal/optional/cluster/claims"
	"mknet/mknetd/internal/optional/cluster/controller"
	"mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// kubernetes connects a cluster to the core.
type kubernetes struct {
	core       *core
	node       *cluster.Node          // the pod range, and the routes to the other nodes
	controller *controller.Controller // passes the cluster's policies to the core
}

// awaitPodRange returns this host's node when it has a pod range. The core needs that range as its pool.
func awaitPodRange(
	ctx context.Context, cfg config.Config, store *records.Store, log *slog.Logger,
) (*cluster.Node, error) {
	dir, err := store.Dir(config.ClusterDir)
	if err != nil {
		return nil, err
	}
	node, err := cluster.Open(clusterConfig(cfg, store), dir, log)
	if err != nil {
		return nil, err
	}
	if own, _ := node.Remembered(); !own.IsValid() {
		// Kubernetes assigns the range only after kubelet has started, and systemd starts kubelet after mknetd.
		TellSystemd(log, "READY=1\nSTATUS=waiting for the pod range")
	}
	if err := node.WaitForRange(ctx); err != nil {
		return nil, err
	}
	if err := node.ClearRange(); err != nil {
		log.Error("remove the routes of an earlier pod range", "err", err)
	}
	return node, nil
}

func clusterConfig(cfg config.Config, store *records.Store) cluster.Config {
	k := cfg.Kubernetes
	return cluster.Config{
		Kubeconfig:    k.Kubeconfig,
		Node:          k.Node,
		Direct:        k.Routes == "direct",
		ChildClasses:  k.ChildClasses,
		IPv6:          k.IPv6,
		HasIPv6:       slices.ContainsFunc(store.List(), endpoint.Endpoint.DualStack),
		Encrypt:       k.Encrypt,
		WireGuardPort: k.WireGuardPort,
		ClusterCIDRs:  k.ClusterCIDRs,
		Port:          k.VXLANPort,
		Socket:        cfg.Socket,
		StateDir:      cfg.StateDir,
		ClusterDomain: k.ClusterDomain,
		// systemd or kubelet starts mknetd again.
		Restart: func() { _ = syscall.Kill(os.Getpid(), syscall.SIGTERM) },
	}
}

// withPodRange makes the node's range the pool of both pods and children.
func withPodRange(cfg config.Config, node *cluster.Node) config.Config {
	own, _ := node.Remembered()
	cfg.ChildPool = own
	cfg.ChildPool6 = node.Range6()
	cfg.PodPools = []endpoint.Pool{{
		Name:    "pods",
		Prefix:  own,
		Prefix6: cfg.ChildPool6,
		Gateway: endpoint.FirstAddress(own),
	}}
	cfg.PolicyDir = "" // the API server has the documents
	return cfg
}

func inputsOf(node *cluster.Node, ledger *claims.Ledger) clusterInputs {
	_, others := node.Remembered()
	return clusterInputs{
		otherRanges: others,
		podMTU:      node.PodMTU,
		claims:      ledger,
	}
}

// podReports has all that the Events of pods need.
type podReports struct {
	*policy.Manager
	*flows.Recorder
}

// openKubernetes gives the core the stored policies of the cluster.
func openKubernetes(c *core, node *cluster.Node, ledger *claims.Ledger) *kubernetes {
	opened, err := node.OpenController(controller.Core{
		Enforcer:  c.policies.Enforcer(),
		Endpoints: podReports{c.policies, c.flows},
		Documents: c.policies.SetDocuments,
		Claims:    ledger,
	})
	if err != nil {
		c.log.Error("pods keep their rules, and no new one starts until the API server answers", "err", err)
		c.policies.AwaitPolicies(err, opened.PoliciesListed)
	}
	return &kubernetes{
		core:       c,
		node:       node,
		controller: opened,
	}
}

// start watches the cluster. The node becomes Ready when it has routes to the other nodes.
func (k *kubernetes) start() { k.node.Start(k.controller, k.core.engine.Reach) }

// Create waits until the pod's policies are active, and takes the mode from its RuntimeClass.
func (k *kubernetes) Create(
	ctx context.Context, req api.CreateRequest, ns *os.File, peer endpoint.Process,
) (endpoint.Endpoint, error) {
	mode, err := k.node.Admit(ctx, k.controller, req.Pod)
	if err != nil {
		if ns != nil {
			err = errors.Join(err, ns.Close())
		}
		return endpoint.Endpoint{}, err
	}
	req.Mode = cmp.Or(req.Mode, mode)
	ep, err := k.core.engine.Create(ctx, req, ns, peer)
	if err != nil {
		return ep, err
	}
	return k.core.policies.NoteList(ep)
}

// Provision waits until the pod's policies are active. It always makes a child's endpoint.
func (k *kubernetes) Provision(
	ctx context.Context, req api.ProvisionRequest, peer endpoint.Process,
) (api.BindReply, error) {
	if _, err := k.node.Admit(ctx, k.controller, req.Pod); err != nil {
		return api.BindReply{}, err
	}
	reply, err := k.core.engine.Provision(ctx, req, peer)
	if err != nil {
		return reply, err
	}
	reply.Endpoint, err = k.core.policies.NoteList(reply.Endpoint)
	return reply, err
}

// Config returns the engine's settings unchanged.
func (k *kubernetes) Config(ctx context.Context) api.DaemonConfig { return k.core.status.Config(ctx) }

// Health adds the state of the cluster to the engine's health.
func (k *kubernetes) Health(ctx context.Context) api.Health {
	h := k.core.status.Health(ctx)
	k.tolerateFullChildPool(&h)
	if err := k.node.Joined(k.controller); err != nil {
		h.Causes = append(h.Causes, api.HealthCause{
			Code:    api.CauseNotJoined,
			Message: "this node has not joined the cluster: " + err.Error(),
		})
	}
	return h
}

// tolerateFullChildPool leaves the node ready without a free /30. Pods and children share one range here, so a few
// scattered pods can cause that. It blocks no pod, and only a node with children reports it.
func (k *kubernetes) tolerateFullChildPool(h *api.Health) {
	i := slices.IndexFunc(h.Causes, func(c api.HealthCause) bool { return c.Code == "pool-exhausted" })
	if i < 0 {
		return
	}
	isChild := func(ep endpoint.Endpoint) bool { return ep.Mode.IsChild() }
	if slices.ContainsFunc(k.core.records.List(), isChild) {
		h.Causes[i].Blocks = false
		h.Causes[i].Message = "the node's pod range has no free /30 for another child kernel"
	} else {
		h.Causes = slices.Delete(h.Causes, i, i+1)
	}
	h.Ready = !slices.ContainsFunc(h.Causes, func(c api.HealthCause) bool { return c.Blocks })
}

// Collect exports the metrics of the cluster.
func (k *kubernetes) Collect(to metrics.Scrape) {
	for state, count := range k.node.PeerStates() {
		to.Send("mknet_encryption_peers", float64(count), state)
	}
}
