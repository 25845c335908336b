package main

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"syscall"

	"mknet/mknetd/internal/cli"
	"mknet/mknetd/internal/cluster"
	"mknet/mknetd/internal/cluster/claims"
	"mknet/mknetd/internal/cluster/controller"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// node is the daemon on a node of a Kubernetes cluster.
type node struct {
	*daemon
	cluster  *cluster.Node
	policies *controller.Controller
}

// openNode opens the daemon with the node's pod range from Kubernetes.
func openNode(ctx context.Context, cfg config.Config, st *records.Store, log *slog.Logger) (*node, error) {
	n := &node{}
	k := cfg.Kubernetes
	dir, err := st.Dir(cluster.StateDir)
	if err == nil {
		n.cluster, err = cluster.Open(cluster.Config{
			Kubeconfig: k.Kubeconfig, Node: k.Node, Direct: k.Routes == "direct", ChildClasses: k.ChildClasses,
			IPv6: k.IPv6, HasIPv6: slices.ContainsFunc(st.List(), endpoint.Endpoint.DualStack),
			Encrypt: k.Encrypt, WireGuardPort: k.WireGuardPort, ClusterCIDRs: k.ClusterCIDRs,
			Port: k.VXLANPort, Socket: cfg.Socket, StateDir: cfg.StateDir, ClusterDomain: k.ClusterDomain,
			Reach:     func(ctx context.Context, others []netip.Prefix) error { return n.Reach(ctx, others) },
			Documents: func(d []policy.Object, faults []string) { n.SetDocuments(d, faults) },
			Restart:   func() { _ = syscall.Kill(os.Getpid(), syscall.SIGTERM) }, // systemd or kubelet starts it again
		}, dir, log)
	}
	if err == nil {
		if own, _ := n.cluster.Remembered(); !own.IsValid() {
			cli.ReadyWithoutRange(log)
		}
		err = n.cluster.WaitForRange(ctx)
	}
	if err != nil {
		st.Close()
		return nil, err
	}
	own, others := n.cluster.Remembered()
	cfg.ChildPool, cfg.ChildPool6, cfg.PolicyDir = own, n.cluster.Range6(), ""
	cfg.PodPools = []endpoint.Pool{{Name: "pods", Prefix: own, Prefix6: cfg.ChildPool6, Gateway: endpoint.FirstAddress(own)}}
	if err := n.cluster.ClearRange(); err != nil {
		log.Error("remove the routes of an earlier pod range", "err", err)
	}
	ledger := claims.New(st.List)
	r := remote{ranges: others, podMTU: n.cluster.PodMTU, claims: ledger}
	if n.daemon, err = open(ctx, cfg, r, st, log); err != nil {
		return nil, err
	}
	n.policies, err = n.cluster.Enforce(n.Enforcer(), n.daemon)
	if err != nil {
		log.Error("pods keep their rules, and no new one starts until the API server answers", "err", err)
		n.AwaitPolicies(err, n.policies.PoliciesListed)
	}
	n.policies.KeepClaims(ledger)
	return n, nil
}

// Start accepts callers. The node becomes Ready when it has routes to the other nodes.
func (n *node) Start(ctx context.Context) error {
	err := n.daemon.Start(ctx)
	if err == nil {
		n.cluster.Start()
	}
	return err
}

// Close stops the daemon. Routes and endpoints stay.
func (n *node) Close() error {
	n.cluster.Close()
	return n.daemon.Close()
}

// Create waits until the pod's policies are active, and takes the mode from its
// RuntimeClass.
func (n *node) Create(ctx context.Context, req api.CreateRequest, ns *os.File, peer endpoint.Process) (endpoint.Endpoint, error) {
	mode, err := n.cluster.Admit(ctx, req.Pod)
	if err != nil {
		if ns != nil {
			err = errors.Join(err, ns.Close())
		}
		return endpoint.Endpoint{}, err
	}
	req.Mode = cmp.Or(req.Mode, mode)
	ep, err := n.daemon.Create(ctx, req, ns, peer)
	if err != nil {
		return ep, err
	}
	return n.NoteList(ep)
}

// Provision waits until the pod's policies are active. It always makes a child's endpoint.
func (n *node) Provision(ctx context.Context, req api.ProvisionRequest, peer endpoint.Process) (api.BindReply, error) {
	if _, err := n.cluster.Admit(ctx, req.Pod); err != nil {
		return api.BindReply{}, err
	}
	reply, err := n.daemon.Provision(ctx, req, peer)
	if err == nil {
		reply.Endpoint, err = n.NoteList(reply.Endpoint)
	}
	return reply, err
}
