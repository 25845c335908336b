// Package host makes and repairs the host's state that all endpoints share. It changes no endpoint.
//
//	uplink.go   finds the host's links to other machines, and the MTU for endpoints
//	pools.go    finds foreign routes into the pools; subnets.go has the routing rules of pools
//	rules.go    the shared firewall rules, and forwarding; ipv6.go adds IPv6
//	ports.go    the ports that NAT must leave free, because the host serves or publishes them
//	forwards.go the ports that mknetd publishes itself; stale_ports.go removes those that portmap has left
//	quotas.go   divides conntrack among the endpoints
package host

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"mknet/internal/linux/privdir"
	"mknet/internal/wakeup"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/shares"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Config is the daemon's configuration.
type Config struct {
	config.Config

	ClusterMTU func(uplinkBytes int) int // lowers the MTU for the way to other nodes; nil outside a cluster
}

// Shared knows the host, and repairs the objects that all endpoints share. Call
// ReadIfOlder from one goroutine at a time; the other methods from any.
type Shared struct {
	IPv6Started wakeup.Signal // sent when HasIPv6 may have become true

	cfg      Config
	log      *slog.Logger
	links    *links.Host
	firewall *firewall.Firewall
	store    *records.Store

	changing sync.Mutex // held while the host is read, or shared rules change
	ipv6     ipv6

	mu         sync.Mutex
	uplink6    links.Uplink
	uplink     links.Uplink
	noUplink   error                        // the error, if there is no uplink now
	allUplinks map[endpoint.Family][]string // links to other machines, also those that `egress` excludes
	overlaps   []links.Overlap

	wantsChildren atomic.Bool // see ChildPoolsProblem

	known  atomic.Bool // uplink and overlaps are up to date
	readAt time.Time

	gaps          []endpoint.Fault                    // of repaired shared rules, for CloseGaps
	refusedTables atomic.Pointer[firewall.TableError] // by the last repair of the shared rules

	subnets  *subnets
	portsDir *privdir.Dir
	portsMu  sync.Mutex // lock it after changing
	ports    map[endpoint.Family]*ports
	quotas   shares.Keeper

	portsRest    atomic.Bool // the host has had no endpoint, so its list of sockets may be old
	portsRefresh sync.Mutex  // lets parallel ADDs share one listing

	sightings *conntrack.Sightings // nil if the kernel is too old

	proxyErrors sync.Map // the last result of each entry of the key proxy

	work   sync.WaitGroup
	ctx    context.Context
	cancel context.CancelFunc
}

// New only reads the records. It does not touch the kernel.
func New(cfg Config, log *slog.Logger, l *links.Host, fw *firewall.Firewall, store *records.Store) *Shared {
	ctx, cancel := context.WithCancel(context.Background())
	s := &Shared{
		IPv6Started: wakeup.NewSignal(),

		cfg:      cfg,
		log:      log,
		links:    l,
		firewall: fw,
		store:    store,
		subnets:  newSubnets(store.List(), cfg.Config),
		ports: map[endpoint.Family]*ports{
			endpoint.IPv4: {file: "published.json"},
			endpoint.IPv6: {file: "published6.json"},
		},
		ctx:    ctx,
		cancel: cancel,
	}
	s.ipv6.forwarding.Save = s.ipv6.save
	return s
}

// Open reads the host and the published ports. Call it before the first EnsureRules of a start.
func (s *Shared) Open(ctx context.Context) error {
	if err := s.Read(); err != nil {
		return err
	}
	s.openPools()
	return s.openPorts(ctx)
}

// Start follows the published ports, divides conntrack and checks the proxies, until Close.
func (s *Shared) Start() {
	s.openSightings()
	s.work.Go(s.followPorts)
	s.work.Go(s.enforceQuotas)
	for _, entry := range s.cfg.Proxy {
		s.work.Go(func() { s.watchProxy(entry) })
	}
}

// Close stops the background work. The kernel objects stay.
func (s *Shared) Close() {
	s.cancel()
	s.work.Wait()
	s.sightings.Close()
}

// Report adds the problems of the shared objects to the host's health.
func (s *Shared) Report(h *api.Health) {
	if err := s.refusedTables.Load(); err != nil {
		h.Causes = append(h.Causes, api.HealthCause{Code: "table-refused", Message: err.Error()})
		h.LimitsExisting = true
	}
	for _, line := range s.lostPorts() {
		h.Causes = append(h.Causes, api.HealthCause{Code: "ports-lost", Message: line})
	}
	if err := s.ipv6.failed.Load(); err != nil && !s.HasIPv6() {
		cause := api.HealthCause{Code: "no-ipv6", Message: (*err).Error()}
		if s.cfg.ChildPool6.IsValid() { // each child's ADD fails like this
			const child = endpoint.Multikernel
			cause.Blocks = true
			cause.Mode = child
		}
		h.Causes = append(h.Causes, cause)
	}
	h.Causes = append(h.Causes, s.quotaCauses()...)
	s.reportProxies(h)
}
