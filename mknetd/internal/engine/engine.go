package engine

import (
	"context"
	"log/slog"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"k8s.io/client-go/util/workqueue"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/dhcp"
	"mknet/mknetd/internal/host"
	"mknet/mknetd/internal/ipam"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/netns"
	"mknet/mknetd/internal/metrics"
	"mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/records"
	"mknet/spec/delqueue"
	"mknet/spec/endpoint"
)

// Time limits. mk-cni waits 20 s for a whole ADD (AddBudget).
const (
	createBudget   = 8 * time.Second // together with the rollback less than mk-cni's wait for an answer, 13 s
	rollbackBudget = 4 * time.Second
	deleteBudget   = 15 * time.Second
)

// Config is the daemon's configuration, with folders that tests replace.
type Config struct {
	config.Config

	DeferredDir string                    // deferred DELs, see spec/delqueue
	ClusterMTU  func(egressBytes int) int // see host.Config
	Claims      Claims                    // nil outside a cluster
}

// Engine runs the life of each endpoint. Call New, and then Start once.
type Engine struct {
	cfg      Config
	log      *slog.Logger
	links    *links.Host
	firewall *firewall.Firewall
	store    *records.Store
	host     *host.Keeper
	policy   *policy.Node
	bootID   string

	addresses *ipam.Addresses
	dhcp      *dhcp.Server
	borrowMu  sync.Mutex // see beginBorrower

	attachments keyedLocks[endpoint.Attachment] // held during each change of an endpoint
	namespaces  keyedLocks[uint64]              // by cookie; lock the attachment first

	wrongRules sync.Map // generations of endpoints that need their firewall rules repaired

	shimCounters shimCounters
	counts       *metrics.Counts
	waiting      atomic.Int64 // deferred DELs in progress

	queue     workqueue.TypedRateLimitingInterface[endpoint.Generation] // see reconcile
	unchecked sync.Map                                                  // generations that reconcile has not seen since the start
	cleared   chan struct{}                                             // closed when the start has removed all orphans

	work   sync.WaitGroup // all background work
	ctx    context.Context
	cancel context.CancelFunc
}

// New makes an engine. Close it before you close l and st.
func New(cfg Config, log *slog.Logger, l *links.Host, fw *firewall.Firewall, st *records.Store) (*Engine, error) {
	bootID, err := netns.BootID()
	if err != nil {
		return nil, err
	}
	if cfg.Claims == nil {
		cfg.Claims = noClaims{}
	}
	e := &Engine{
		cfg: cfg, log: log, links: l, firewall: fw, store: st, bootID: bootID,
		host:   host.New(host.Config{Config: cfg.Config, ClusterMTU: cfg.ClusterMTU}, log, l, fw, st),
		counts: metrics.NewCounts(), queue: newQueue(), cleared: make(chan struct{}), dhcp: dhcp.New(log),
	}
	if err := e.openAddresses(); err != nil {
		return nil, err
	}
	e.policy, err = policy.New(cfg.Config, log, l, st, policy.Calls{
		EgressAddrs: func() (_, _ netip.Addr) { return e.host.Egress().Addr, e.host.Egress6().Addr },
		Repair:      e.queue.Add, RepairNode: func() { e.queue.Add(node) }, RepairAll: e.auditSoon,
	})
	if err != nil {
		return nil, err
	}
	e.ctx, e.cancel = context.WithCancel(context.Background())
	return e, nil
}

// Policy returns the node's policies. The engine starts and closes them.
func (e *Engine) Policy() *policy.Node { return e.policy }

// Start makes the shared objects and returns when mknetd can serve calls. After an
// error it must not serve. The endpoints are repaired in the background.
//
// upgrade runs first. If it removes the rules of an old release, it must call rebuild.
func (e *Engine) Start(ctx context.Context, upgrade func(rebuild func(context.Context) error) error) error {
	open := sync.OnceValue(func() error {
		if err := e.host.Open(ctx); err != nil {
			return err
		}
		_, err := e.host.EnsureRules(ctx, e.store.List()) // first: the data path demands the marks that they set
		e.host.RemoveUnusedIPv6(ctx)
		e.policy.OpenDatapath()
		e.host.KeepIPv6(ctx, e.policy)
		return err
	})
	if err := upgrade(func(ctx context.Context) error { return e.rebuild(ctx, open) }); err != nil {
		return err
	}
	if err := e.host.Tolerate(open(), e.policy.Datapath() != nil); err != nil {
		return err
	}
	e.host.Start()
	e.policy.Start()
	broken := func(err error) { e.log.Warn("subscribe again", "err", err) }
	e.links.UsesIPv6 = e.host.HasIPv6
	watching := e.watchHost(broken)
	e.work.Go(func() { e.watchInside(broken) })
	e.work.Go(func() { e.links.WatchGuests(e.ctx, e.linkChanged, broken) })
	if e.cfg.AuditInterval > 0 {
		e.work.Go(func() { datapath.FollowRules(e.ctx, e.log, func() { e.queue.Add(node) }) })
		e.work.Go(e.auditLoop)
		e.followResets(endpoint.IPv4)
		e.followResets(endpoint.IPv6)
		e.every(max(e.cfg.AuditInterval, auditPause), func() { e.queue.Add(node) })
	}
	e.unchecked.Store(node, true)
	e.queue.Add(node)
	for range reconcileParallel {
		e.work.Go(func() {
			<-watching
			e.reconcileQueue()
		})
	}
	e.work.Go(e.followDNS)
	e.every(deferredEvery, func() {
		err := e.doDeferred(e.ctx, func(delqueue.Entry) bool { return true })
		if err != nil && e.ctx.Err() == nil {
			e.log.Error("deferred DELs", "err", err)
		}
	})
	return nil
}

// every calls f regularly until Close.
func (e *Engine) every(pause time.Duration, f func()) {
	e.work.Go(func() {
		for {
			select {
			case <-e.ctx.Done():
				return
			case <-time.After(pause):
				f()
			}
		}
	})
}

// Close stops all background work. The kernel objects and the records stay.
func (e *Engine) Close() {
	e.cancel()
	e.queue.ShutDown()
	e.work.Wait()
	e.dhcp.Close()
	e.host.Close()
	e.policy.Close()
}
