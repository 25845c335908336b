package engine

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"mknet/internal/linux/uptime"
	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/ipam"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

const (
	defaultLease = time.Minute
	maxLease     = 10 * time.Minute
)

// children implements ipam.Range for the children's pool.
type children struct{ endpoint.Pools }

func (c children) String() string { return "child pool " + c.Child.String() }

func (c children) At(slot uint32) netip.Addr { return c.Pools.At(slot).Child }

func (c children) Twin(addr netip.Addr) netip.Addr {
	return endpoint.Pool{Prefix: c.Child, Prefix6: c.Child6}.Twin(addr)
}

// OpenAddresses opens the address pools, with the addresses that the records use.
func OpenAddresses(cfg config.Config, store *records.Store) (*ipam.Addresses, error) {
	bootID, err := uptime.BootID()
	if err != nil {
		return nil, err
	}
	dir, err := store.Dir("addresses")
	if err != nil {
		return nil, err
	}
	pools := map[string]ipam.Range{ipam.Children: children{cfg.Pools()}}
	for _, p := range cfg.PodPools {
		pools[p.Name] = p
	}
	lacksAddress := func(ep endpoint.Endpoint) bool { return !ep.Address.Is4() }
	ofLaterRelease := slices.DeleteFunc(store.Unsupported(), lacksAddress)
	return ipam.Open(ipam.Options{
		Dir:        dir,
		Pools:      pools,
		Quarantine: cfg.Quarantine,
		Now:        func() endpoint.Moment { return nowIn(bootID) },
		Endpoints:  append(store.List(), ofLaterRelease...),
	})
}

// Allocate reserves an address of a pod pool for a later endpoint (POST
// /v1/ipam/allocate).
func (a *Allocator) Allocate(ctx context.Context, req api.LeaseRequest, peer endpoint.Process) (api.Lease, error) {
	ttl := defaultLease
	if req.TTLSeconds != 0 {
		ttl = time.Duration(req.TTLSeconds) * time.Second
	}
	if ttl <= 0 || ttl > maxLease {
		return api.Lease{}, api.Errorf(api.InvalidArgument, "ttlSeconds %d: must be 1 to %d",
			req.TTLSeconds, int(maxLease/time.Second))
	}
	p, err := a.podPool(req.Pool, req.Pod)
	if err != nil {
		return api.Lease{}, err
	}
	l, err := a.leaseUsable(ctx, p, req, ttl)
	if err != nil {
		return api.Lease{}, err
	}
	a.log.Info("lease",
		"event", "leased", "lease", l.Lease, "address", l.Address.String(), "owner", l.Owner, "peerPid", peer.PID)
	return api.Lease{
		ID:        l.Lease,
		Pool:      p.Name,
		Address:   l.Address,
		Address6:  l.Address6,
		Subnet:    p.Prefix,
		Gateway:   p.Gateway,
		Owner:     l.Owner,
		ExpiresAt: time.Now().Add(ttl).UTC(),
	}, nil
}

// leaseUsable leases an address that an ADD would take too.
func (a *Allocator) leaseUsable(
	ctx context.Context, p endpoint.Pool, req api.LeaseRequest, ttl time.Duration,
) (ipam.Hold, error) {
	var never []netip.Prefix
	var skipped error
	for ctx.Err() == nil {
		l, err := a.addresses.Lease(p.Name, req.Address, owner(req.Pod), ttl, never...)
		if err != nil || req.Address.IsValid() {
			return l, explainExhausted(err, skipped)
		}
		pod := endpoint.Endpoint{Mode: endpoint.Veth, Pool: p.Name, Address: l.Address}
		pod.IPv6.Address = l.Address6
		skipped = a.links.Conflict(pod, a.host.Ranges())
		occupied, ok := errors.AsType[*links.OccupiedError](skipped)
		if !ok { // the ADD looks again, and reports any other error
			return l, nil
		}
		if err := a.addresses.EndLease(l.Lease); err != nil {
			return l, err
		}
		never = append(never, occupied.Range)
	}
	return ipam.Hold{}, context.Cause(ctx)
}

// podPool returns the pool for a pod.
func (a *Allocator) podPool(name string, pod endpoint.Pod) (endpoint.Pool, error) {
	i, err := endpoint.PoolFor(a.cfg.PodPools, name, pod.Namespace)
	if err != nil {
		return endpoint.Pool{}, api.Errorf(api.FailedPrecondition, "%v", err)
	}
	p := a.cfg.PodPools[i]
	return p, a.host.Usable(p.Prefix, p.Prefix6)
}

// owner returns "namespace/name", or an empty text without a pod.
func owner(p endpoint.Pod) string {
	if p.Namespace == "" && p.Name == "" {
		return ""
	}
	return p.Namespace + "/" + p.Name
}

// ReleaseLease ends a lease early, if it exists.
func (a *Allocator) ReleaseLease(_ context.Context, id string, _ endpoint.Process) error {
	return a.addresses.EndLease(id)
}
