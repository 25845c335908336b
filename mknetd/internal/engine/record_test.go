package engine

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/host"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// routedLinks is a host with foreign routes to some addresses.
type routedLinks struct {
	*links.Host
	routed []netip.Addr
}

func (r routedLinks) Conflict(ep endpoint.Endpoint, _ []links.Range) error {
	if slices.Contains(r.routed, ep.Address) {
		return &links.OccupiedError{Address: ep.Address, Range: links.Single(ep.Address)}
	}
	return nil
}

// usablePools is a host on which no pool overlaps a network.
type usablePools struct{ *host.Shared }

func (usablePools) Ranges() []links.Range { return nil }

func (usablePools) Usable(...netip.Prefix) error { return nil }

// smallPools has addresses for two children and a few pods.
func smallPools() config.Config {
	return config.Config{
		ChildPool:   netip.MustParsePrefix("10.9.0.0/29"),
		TransitPool: netip.MustParsePrefix("198.19.0.0/29"),
		PodPools: []endpoint.Pool{
			{Name: "blue", Prefix: netip.MustParsePrefix("10.8.0.0/29"), Gateway: netip.MustParseAddr("10.8.0.1")},
		},
	}
}

func smallAllocator(t *testing.T, routed ...netip.Addr) *Allocator {
	st := emptyStore(t)
	addresses, err := OpenAddresses(smallPools(), st)
	netlab.Must(t, err)
	return &Allocator{
		cfg:       smallPools(),
		log:       quiet,
		addresses: addresses,
		claims:    noClaims{},
		store:     st,
		links:     routedLinks{routed: routed},
		host:      usablePools{},
	}
}

func TestAllocatorSkipsRoutedAddresses(t *testing.T) {
	first := smallPools().Pools().At(0).Child
	second := smallPools().Pools().At(1).Child
	for name, c := range map[string]struct {
		routed          []netip.Addr
		requested, want netip.Addr
	}{
		"no route":                    {want: first},
		"one route":                   {routed: []netip.Addr{first}, want: second},
		"all are routed":              {routed: []netip.Addr{first, second}},
		"the requested one is routed": {routed: []netip.Addr{first}, requested: first},
	} {
		a := smallAllocator(t, c.routed...)
		req := api.CreateRequest{Address: c.requested}
		ep, err := a.allocate(t.Context(), named(endpoint.Endpoint{}), req, links.FreeNames{})
		if !c.want.IsValid() {
			wantCode(t, name, err, api.FailedPrecondition)
		} else if err != nil || ep.Address != c.want || ep.State != endpoint.Allocating {
			t.Errorf("%s: got %s in state %q, %v; want %s", name, ep.Address, ep.State, err, c.want)
		}
		for _, skipped := range c.routed {
			if !a.addresses.Holder(skipped).IsZero() {
				t.Errorf("%s: %s stays taken", name, skipped)
			}
		}
	}
}

func TestAllocatorGivesALeaseToOnePod(t *testing.T) {
	a := smallAllocator(t)
	for _, seconds := range []int{-1, 601} {
		_, err := a.Allocate(t.Context(), api.LeaseRequest{TTLSeconds: seconds}, endpoint.Process{})
		wantCode(t, fmt.Sprint(seconds, " seconds"), err, api.InvalidArgument)
	}
	lease, err := a.Allocate(t.Context(), api.LeaseRequest{TTLSeconds: 600}, endpoint.Process{})
	netlab.Must(t, err)
	add := func(lease string) (endpoint.Endpoint, error) {
		pod := named(endpoint.Endpoint{Mode: endpoint.Veth})
		return a.allocate(t.Context(), pod, api.CreateRequest{Lease: lease}, links.FreeNames{})
	}
	if ep, err := add(""); err != nil || ep.Address == lease.Address {
		t.Errorf("without the lease: got %s, %v; want another address", ep.Address, err)
	}
	if ep, err := add(lease.ID); err != nil || ep.Address != lease.Address || ep.Pool != "blue" {
		t.Errorf("with the lease: got %s of pool %q, %v; want %s", ep.Address, ep.Pool, err, lease.Address)
	}
	if _, err := add(lease.ID); err == nil {
		t.Error("a second pod got the lease")
	}
}

func TestLeasesSkipRoutedAddresses(t *testing.T) {
	pool := smallPools().PodPools[0]
	routed := pool.At(1)
	a := smallAllocator(t, routed)
	for range pool.Slots() - 1 {
		lease, err := a.Allocate(t.Context(), api.LeaseRequest{}, endpoint.Process{})
		if err != nil || lease.Address == routed {
			t.Fatalf("got %s, %v; want a usable address", lease.Address, err)
		}
	}
	_, err := a.Allocate(t.Context(), api.LeaseRequest{}, endpoint.Process{})
	netlab.Contains(t, fmt.Sprint(err), "no other free address", routed.String())
}
