package engine

import (
	"maps"
	"os"
	"slices"

	"k8s.io/client-go/util/workqueue"

	"mknet/internal/linux/loopback"
	"mknet/internal/wakeup"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/flows"
	"mknet/mknetd/internal/usage"
	"mknet/spec/endpoint"
)

// This file gives each part its dependencies. doc.go lists the parts.

// recordReader is the store for a part that only reads records.
type recordReader interface {
	Get(endpoint.Generation) (endpoint.Endpoint, error)
	ByNamespace(endpoint.Namespace) []endpoint.Endpoint
	Select(wanted func(*endpoint.Endpoint) bool) []endpoint.Endpoint
	List() []endpoint.Endpoint
	Count() int
	Notify(due wakeup.Signal)
	Damaged() map[endpoint.Generation]error
}

// buildParts builds the parts that the steps call.
func (e *Engine) buildParts() {
	e.outages = &outages{log: e.log, store: e.store}
	e.reports = &ShimReports{store: e.store, reported: e.outages.onReport(e.ctx)}
	e.usage = usage.New(usage.Config{
		Log:      e.log,
		PinDir:   e.cfg.PinDir(),
		CountDir: config.CountDir(e.cfg.Socket),
		Links:    e.links,
		Store:    e.store,
		Report:   e.reports.countersOf,
	})
	e.reports.counted = e.usage.Reported
	e.evictor = &evictor{log: e.log, store: e.store}
	e.holder = &holder{listen: e.HoldPort, proxies: map[heldPort]*loopback.Proxy{}}
	e.lender = &lender{log: e.log, store: e.store, links: e.links}
	e.deferred = &deferredDels{dir: e.cfg.DeferredDir, socket: e.cfg.Socket, log: e.log}
	e.liveness = &liveness{store: e.store, queue: e.queue, dhcp: e.dhcp, links: e.links}
	e.outages.probe = e.View().linkOf
	e.janitor = &janitor{
		log:       e.log,
		policy:    e.policy,
		store:     e.store,
		links:     e.links,
		firewall:  e.firewall,
		addresses: e.addresses,
	}
	e.allocator = &Allocator{
		cfg:       e.cfg.Config,
		log:       e.log,
		addresses: e.addresses,
		claims:    e.claims,
		lender:    e.lender,
		store:     e.store,
		links:     e.links,
		host:      e.host,
		policy:    e.policy,
	}
}

// Allocator returns the part that leases addresses.
func (e *Engine) Allocator() *Allocator { return e.allocator }

// ShimReports returns the part that takes the counters and connections of shims.
func (e *Engine) ShimReports() *ShimReports { return e.reports }

// Status returns the part that reports health and metrics, including the state of the flow records.
func (e *Engine) Status(recorder *flows.Recorder) *Status {
	return &Status{
		cfg:       e.cfg,
		counts:    e.counts,
		reports:   e.reports,
		deferred:  e.deferred,
		outages:   e.outages,
		queue:     e.queue,
		pools:     slices.Collect(maps.Keys(e.addresses.Pools)),
		addresses: poolCounts{e.addresses, e.links, e.host.Ranges, e.cfg.ChildPool, e.cfg.TransitPool},
		store:     e.store,
		firewall:  e.firewall,
		host:      e.host,
		policy:    e.policy,
		flows:     recorder,
		usage:     e.usage,
	}
}

// View returns the part that package trace reads.
func (e *Engine) View() View {
	return View{store: e.store, reports: e.reports, liveness: e.liveness, links: e.links, policy: e.policy}
}

func (e *Engine) newProber(probe Prober) *prober {
	return &prober{
		Prober:      probe,
		log:         e.log,
		due:         workqueue.NewTypedDelayingQueue[endpoint.Generation](),
		repairs:     e.queue,
		attachments: &e.attachments,
		store:       e.store,
		host:        e.host,
		failing:     map[endpoint.Generation]failure{},
	}
}

func (e *Engine) newWatcher(probe func(endpoint.Generation)) *watcher {
	return &watcher{
		probe:         probe,
		auditInterval: e.cfg.AuditInterval,
		log:           e.log,
		store:         e.store,
		queue:         e.queue,
		counts:        e.counts,
		dhcp:          e.dhcp,
		outages:       e.outages,
		confines:      e.BlocksOtherNetworks,
		host:          e.host,
		links:         e.links,
	}
}

func (e *Engine) newForwardingRepair(f endpoint.Family) *forwardingRepair {
	due := wakeup.NewSignal()
	if f == endpoint.IPv6 {
		due = e.host.IPv6Started
	}
	return &forwardingRepair{
		family: f,
		due:    due,
		log:    e.log,
		store:  e.store,
		counts: e.counts,
		queue:  e.queue,
		host:   e.host,
		links:  e.links,
	}
}

func (e *Engine) newDNSFollower() *dnsFollower {
	return &dnsFollower{
		resolver:    e.cfg.Resolver,
		root:        os.DirFS("/"),
		log:         e.log,
		attachments: &e.attachments,
		hosts:       &hostsFollower{log: e.log, store: e.store, attachments: &e.attachments, policy: e.policy},
		reports:     e.reports,
		queue:       e.queue,
		dhcp:        e.dhcp,
		store:       e.store,
		firewall:    e.firewall,
	}
}
