// Package host keeps the host's state that all endpoints share: the egress (egress.go), the shared
// firewall rules (rules.go), the routing rules of pools (subnets.go), its own ports (ports.go) and
// the shares of conntrack (shares.go), also for IPv6 (ipv6.go). It changes no endpoint.
package host

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/shares"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/privdir"
)

// Config is the daemon's configuration.
type Config struct {
	config.Config

	ClusterMTU func(egressBytes int) int // lowers the MTU for the way to other nodes; nil outside a cluster
}

// Shared knows the host, and repairs the objects that all endpoints share. Call
// ReadIfOlder from one goroutine at a time; the other methods from any.
type Shared struct {
	cfg      Config
	log      *slog.Logger
	links    *links.Host
	firewall *firewall.Firewall
	store    *records.Store

	turn sync.Mutex // held while the host is read, or shared rules change
	ipv6 ipv6

	mu       sync.Mutex
	egress6  links.Egress
	egress   links.Egress
	noEgress error                        // the error, if there is no egress now
	outward  map[endpoint.Family][]string // links to other machines, whatever the key egress says
	overlaps []links.Overlap

	wantsChildren atomic.Bool // see ChildPoolsProblem

	known  atomic.Bool // egress and overlaps are up to date
	readAt time.Time

	gaps          []endpoint.Fault                    // of repaired shared rules, for CloseGaps
	refusedTables atomic.Pointer[firewall.TableError] // by the last repair of the shared rules

	subnets  *subnets
	portsDir *privdir.Dir
	ports    map[endpoint.Family]*ports
	shares   shares.Keeper

	sightings *conntrack.Sightings // nil if the kernel is too old

	work   sync.WaitGroup
	ctx    context.Context
	cancel context.CancelFunc
}

// New makes a Shared. It does not touch the kernel.
func New(cfg Config, log *slog.Logger, l *links.Host, fw *firewall.Firewall, st *records.Store) *Shared {
	k := &Shared{cfg: cfg, log: log, links: l, firewall: fw, store: st, subnets: newSubnets(st.List(), cfg.Config)}
	k.ports = map[endpoint.Family]*ports{endpoint.IPv4: {file: "published.json"}, endpoint.IPv6: {file: "published6.json"}}
	k.ctx, k.cancel = context.WithCancel(context.Background())
	return k
}

// Open reads the host and the published ports. Call it before the first EnsureRules of a start.
func (k *Shared) Open(ctx context.Context) error {
	if err := k.Read(); err != nil {
		return err
	}
	k.openPools()
	return k.openPorts(ctx)
}

// Start follows the published ports and divides conntrack, until Close.
func (k *Shared) Start() {
	k.openSightings()
	k.work.Go(k.followPorts)
	k.work.Go(k.keepShares)
}

// Close stops the background work. The kernel objects stay.
func (k *Shared) Close() {
	k.cancel()
	k.work.Wait()
	k.sightings.Close()
}

// Report adds the problems of the shared objects to the node's health.
func (k *Shared) Report(h *api.Health) {
	if err := k.refusedTables.Load(); err != nil {
		h.Causes, h.LimitsExisting = append(h.Causes, api.HealthCause{Code: "table-refused", Message: err.Error()}), true
	}
	for _, line := range k.lostPorts() {
		h.Causes = append(h.Causes, api.HealthCause{Code: "ports-lost", Message: line})
	}
	if err := k.ipv6.failed.Load(); err != nil && !k.HasIPv6() {
		h.Causes = append(h.Causes, api.HealthCause{Code: "no-ipv6", Message: (*err).Error()})
	}
	h.Causes = append(h.Causes, k.shareCauses()...)
}
