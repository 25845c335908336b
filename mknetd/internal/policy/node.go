// Package policy keeps a node's policies in force. It opens the eBPF data path, and other packages
// get it from here. A change takes this way:
//
//  1. policydir reads, checks and stores the documents (documents.go). An endpoint's own policy
//     goes into its record (own.go).
//  2. enforcer finds the rules of each endpoint, and writes them in an order that opens nothing.
//  3. classifier compiles rules into the tables that the eBPF programs search.
//
// A change of documents holds Node.changing through all three steps.
package policy

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/mknetd/internal/policy/policydir"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
	spec "mknet/spec/policy"
)

// Calls are a Node's calls to its owner. None may block.
type Calls struct {
	EgressAddrs func() (ipv4, ipv6 netip.Addr)
	Repair      func(endpoint.Generation) // queues the repair of an endpoint
	RepairNode  func()                    // queues the repair of the shared objects
	RepairAll   func()                    // queues both, for all endpoints
}

// Node has the policies of this node. You may use it concurrently.
type Node struct {
	cfg   config.Config
	log   *slog.Logger
	links *links.Host
	store *records.Store
	calls Calls

	changing sync.Mutex // held during a whole change of rules, until the kernel has it
	rules    *policydir.Dir
	enforcer *enforcer.Enforcer // writes nothing before the data path is open
	ebpf     ebpf

	mu     sync.Mutex
	faults []string // errors of documents that are not active, one line each

	work   sync.WaitGroup
	ctx    context.Context
	cancel context.CancelFunc
}

// New reads the stored policies. It does not touch the kernel.
func New(cfg config.Config, log *slog.Logger, l *links.Host, st *records.Store, calls Calls) (*Node, error) {
	n := &Node{cfg: cfg, log: log, links: l, store: st, calls: calls}
	state, err := st.Dir("policies")
	if err != nil {
		return nil, err
	}
	if n.rules, err = policydir.Open(cfg.PolicyDir, state, n.pools(), log); err != nil {
		return nil, err
	}
	n.rules.OwnBytes, n.enforcer = n.ownBytes, enforcer.New(n.pools())
	n.ctx, n.cancel = context.WithCancel(context.Background())
	return n, nil
}

// Start follows the policy directory and frees old entries of the maps, until Close.
func (n *Node) Start() {
	if n.cfg.PolicyDir != "" {
		n.work.Go(func() { policydir.Watch(n.ctx, n.cfg.PolicyDir, policyDirEvery, n.readPolicyDir) })
	}
	n.work.Go(n.collectFlowsRegularly)
	n.work.Go(n.sweepTables)
}

// Close stops the background work. The kernel goes on enforcing the policies.
func (n *Node) Close() {
	n.cancel()
	n.work.Wait()
	n.closeDatapath()
}

// Enforcer returns the enforcer. Package cluster sends it the rules from Kubernetes, and package
// trace asks it for the rule behind a verdict.
func (n *Node) Enforcer() *enforcer.Enforcer { return n.enforcer }

func (n *Node) pools() spec.Pools { return policydir.Pools(n.cfg.PodPools, n.cfg.ChildPool) }
