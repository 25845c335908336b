package engine

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"mknet/internal/uptime"
	"mknet/internal/wakeup"
	"mknet/internal/watch"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/dhcp"
	"mknet/mknetd/internal/flows"
	"mknet/mknetd/internal/host"
	"mknet/mknetd/internal/ipam"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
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

// Config is the daemon's configuration, with a directory that tests replace.
type Config struct {
	config.Config

	DeferredDir string // deferred DELs, see spec/delqueue
}

// Parts do the single steps for the engine. Package daemon builds, starts and closes them.
type Parts struct {
	Records   *records.Store
	Links     *links.Host
	Firewall  *firewall.Firewall
	Host      *host.Shared
	Repairs   *Queue
	Addresses *ipam.Addresses
	Policies  *policy.Manager
	Flows     *flows.Recorder
	Claims    Claims // nil outside a cluster
}

// Engine runs the life of each endpoint. Call New, and then Start once.
type Engine struct {
	cfg    Config
	log    *slog.Logger
	bootID string

	// See Parts.
	store     *records.Store
	links     *links.Host
	firewall  *firewall.Firewall
	host      *host.Shared
	queue     *Queue
	addresses *ipam.Addresses
	policy    *policy.Manager
	flows     *flows.Recorder
	claims    Claims

	dhcp *dhcp.Server

	// See doc.go.
	allocator Allocator
	evictor   evictor
	watcher   watcher
	shared    sharedRepair
	janitor   Janitor

	attachments keyedLocks[endpoint.Attachment] // held during each change of an endpoint
	namespaces  keyedLocks[uint64]              // by cookie; lock the attachment first
	borrowMu    sync.Mutex                      // see beginBorrower

	shimCounters shimCounters
	watching     watch.Shims
	counts       *metrics.Counts
	deferredDels atomic.Int64 // deferred DELs in progress

	wrongRules sync.Map      // generations of endpoints that need their firewall rules repaired
	unchecked  sync.Map      // generations that reconcile has not seen since the start
	cleared    chan struct{} // closed when the start has removed all orphans

	work   sync.WaitGroup // all background work
	ctx    context.Context
	cancel context.CancelFunc
}

// New makes an engine. Close it before you close its parts.
func New(cfg Config, log *slog.Logger, parts Parts) (*Engine, error) {
	bootID, err := uptime.BootID()
	if err != nil {
		return nil, err
	}
	if parts.Claims == nil {
		parts.Claims = noClaims{}
	}
	ctx, cancel := context.WithCancel(context.Background())
	e := &Engine{
		cfg:       cfg,
		log:       log,
		bootID:    bootID,
		store:     parts.Records,
		links:     parts.Links,
		firewall:  parts.Firewall,
		host:      parts.Host,
		queue:     parts.Repairs,
		addresses: parts.Addresses,
		policy:    parts.Policies,
		flows:     parts.Flows,
		claims:    parts.Claims,
		dhcp:      dhcp.New(log),
		counts:    metrics.NewCounts(),
		cleared:   make(chan struct{}),
		ctx:       ctx,
		cancel:    cancel,
	}
	e.allocator = Allocator{e}
	e.evictor = evictor{e}
	e.watcher = watcher{e}
	e.shared = sharedRepair{e}
	e.janitor = Janitor{e}
	return e, nil
}

// Start begins to watch the kernel and to reconcile all endpoints, until Close. The shared objects must exist.
func (e *Engine) Start() {
	broken := func(err error) { e.log.Warn("subscribe again", "err", err) }
	watching := e.watcher.watchHost(broken)
	e.work.Go(func() { e.watcher.watchInside(broken) })
	e.work.Go(func() { e.links.WatchGuests(e.ctx, e.watcher.linkChanged, broken) })
	if e.cfg.AuditInterval > 0 {
		e.work.Go(func() { datapath.FollowRules(e.ctx, e.log, e.queue.AddShared) })
		e.work.Go(func() { datapath.FollowChains(e.ctx, e.log, e.queue.AddShared, firewall.LeadsToPorts) })
		e.work.Go(e.watcher.reconcileInRounds)
		e.watcher.followResets(endpoint.IPv4)
		e.watcher.followResets(endpoint.IPv6)
		e.every(max(e.cfg.AuditInterval, roundPause), e.queue.AddShared)
	}
	e.unchecked.Store(sharedObjects, true)
	e.queue.AddShared()
	for range reconcileParallel {
		e.work.Go(func() {
			<-watching
			e.reconcileQueue()
		})
	}
	e.work.Go(dnsFollower{e}.followDNS)
	e.every(deferredEvery, func() {
		err := e.doDeferred(e.ctx, func(delqueue.Entry) bool { return true })
		if err != nil && e.ctx.Err() == nil {
			e.log.Error("deferred DELs", "err", err)
		}
	})
}

// every calls f regularly until Close.
func (e *Engine) every(period time.Duration, f func()) {
	e.work.Go(func() {
		for wakeup.Tick(e.ctx, period) {
			f()
		}
	})
}

// Close stops all background work. The kernel objects and the records stay.
func (e *Engine) Close() {
	e.cancel()
	e.queue.ShutDown() // wakes the workers
	e.work.Wait()
	e.dhcp.Close()
	e.watching.Close()
}

// now returns the time since boot. Changes of the system clock do not affect it.
func (e *Engine) now() endpoint.Moment { return nowIn(e.bootID) }

func nowIn(bootID string) endpoint.Moment {
	return endpoint.Moment{BootID: bootID, SinceBoot: uptime.SinceBoot()}
}
