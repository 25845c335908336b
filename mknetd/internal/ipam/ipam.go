// Package ipam assigns addresses. It prefers addresses without recent use, then takes
// the one that was released longest ago. A released address rests for a while, because
// conntrack still has flows of its old endpoint. A lease reserves an address for a
// later endpoint.
//
// Leases and resting addresses are both a Hold, with a file for each:
//
//	/var/lib/mknet/addresses/<address>.json
//
// They survive a restart, but not a reboot.
package ipam

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"net/netip"
	"sync"
	"syscall"
	"time"

	"mknet/internal/linux/privdir"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Children is the name of the pool for children. A child uses one address, but no other
// endpoint may use its /30. In a cluster, children and pods share one range.
const Children = ""

const (
	maxBytes = 4096 // of a file
	// maxHolds limits the number of files. Above it, addresses that have rested are
	// forgotten.
	maxHolds = 1024
	suffix   = ".json"
)

// Range is a pool's addresses, numbered from 0. endpoint.Pool implements it.
type Range interface {
	String() string
	Slots() uint32
	At(slot uint32) netip.Addr
	SlotOf(netip.Addr) (uint32, error)
	Twin(netip.Addr) netip.Addr // the usual IPv6 address; zero if the pool has none
}

// Hold reserves an address.
type Hold struct {
	Address  netip.Addr    `json:"address"`
	Address6 netip.Addr    `json:"address6,omitzero"` // of a lease in a dual-stack pool
	Lease    string        `json:"lease,omitempty"`   // ID of the lease; empty: the address rests after use
	Owner    string        `json:"owner,omitempty"`   // owner of the lease, as "namespace/name"
	BootID   string        `json:"bootID"`
	Ends     time.Duration `json:"ends"` // time since boot; the address rests after it
}

// Options configure Open.
type Options struct {
	Dir        *privdir.Dir
	Pools      map[string]Range
	Quarantine time.Duration // how long an address rests
	Now        func() endpoint.Moment
	Endpoints  []endpoint.Endpoint // existing endpoints
}

// Addresses are the used and free addresses. You may use it concurrently.
type Addresses struct {
	Options

	mu    sync.Mutex
	next  map[string]uint32 // next slot to try, by pool
	used  map[netip.Addr]user
	used6 map[netip.Addr]endpoint.Generation
	holds map[netip.Addr]Hold
}

type user struct {
	endpoint.Generation
	child bool
	addr6 netip.Addr // the endpoint's IPv6 address, which is free again together with this one
}

// Open reads the holds of the last run. It removes unreadable files, because they only
// reserved an address for some seconds.
func Open(o Options) (*Addresses, error) {
	a := &Addresses{Options: o, next: map[string]uint32{}, used: map[netip.Addr]user{}, used6: map[netip.Addr]endpoint.Generation{}, holds: map[netip.Addr]Hold{}}
	for _, ep := range o.Endpoints {
		a.used[ep.Address] = user{ep.Generation, ep.Mode.IsChild(), ep.IPv6.Address}
		if ep.DualStack() {
			a.used6[ep.IPv6.Address] = ep.Generation
		}
	}
	names, err := o.Dir.Names()
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		var h Hold
		text, err := o.Dir.Read(name, maxBytes)
		if err == nil {
			err = json.Unmarshal(text, &h)
		}
		_, used := a.used[h.Address]
		if err == nil && !used && h.BootID == o.Now().BootID && name == h.Address.String()+suffix {
			a.holds[h.Address] = h
			continue
		}
		err = o.Dir.Remove(name)
		isForeign := errors.Is(err, syscall.EISDIR) || errors.Is(err, fs.ErrInvalid) // not a file of ours
		if err != nil && !isForeign {
			return nil, err
		}
	}
	return a, nil
}

// Take assigns the wanted address or, if want is the zero value, the next free one in the preferred order.
// Then call Confirm or Cancel.
func (a *Addresses) Take(
	pool string, want netip.Addr, gen endpoint.Generation, prefer Preference,
) (netip.Addr, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	addr, err := a.find(pool, want, prefer)
	if err == nil {
		a.used[addr] = user{Generation: gen, child: pool == Children}
	}
	return addr, err
}

// find returns a free address.
func (a *Addresses) find(pool string, want netip.Addr, prefer Preference) (netip.Addr, error) {
	a.sweep()
	p := a.Pools[pool]
	if want.IsValid() {
		if _, err := p.SlotOf(want); err != nil {
			return want, api.Errorf(api.InvalidArgument, "requested %v", err)
		}
		if a.taken(pool, want) {
			return want, api.Errorf(api.AlreadyExists, "requested address %s: is in use", want)
		}
		return want, nil
	}
	if addr, ok := a.preferred(pool, prefer); ok {
		return addr, nil
	}
	var oldest, last netip.Addr
	for range p.Slots() {
		addr := p.At(a.next[pool])
		a.next[pool] = (a.next[pool] + 1) % p.Slots()
		if !a.available(pool, addr, prefer) {
			continue
		}
		switch _, held := a.holds[addr]; {
		case a.comesLast(pool, addr, prefer):
			last = a.older(last, addr)
		case held:
			oldest = a.older(oldest, addr)
		default:
			return addr, nil
		}
	}
	found := cmp.Or(oldest, last)
	if !found.IsValid() {
		return want, api.Retryablef(api.ResourceExhausted, "%s is exhausted: all %d addresses are in use (delete endpoints or configure a larger pool)", p, p.Slots()).
			WithReason("pool-exhausted", nil)
	}
	return found, nil
}

// older returns the address that was released first. best may be the zero value.
func (a *Addresses) older(best, addr netip.Addr) netip.Addr {
	if !best.IsValid() || a.holds[addr].Ends < a.holds[best].Ends {
		return addr
	}
	return best
}

// available returns true if the address and its twin are free.
func (a *Addresses) available(pool string, addr netip.Addr, prefer Preference) bool {
	twin := a.Pools[pool].Twin(addr)
	_, requested := a.used6[twin]
	return !requested && !a.taken(pool, addr) && !prefer.excludes(addr, twin)
}

// taken returns true if an endpoint or a lease has the address, or if it is in the /30
// of a child.
func (a *Addresses) taken(pool string, addr netip.Addr) bool {
	for _, other := range endpoint.SlotAddresses(addr) {
		by, used := a.used[other]
		if used && by.child || (other == addr || pool == Children) && (used || a.leased(a.holds[other])) {
			return true
		}
	}
	return false
}

// leased returns true if the hold is a lease that has not expired.
func (a *Addresses) leased(h Hold) bool { return h.Lease != "" && a.Now().SinceBoot < h.Ends }

// rests returns true until the address has rested.
func (a *Addresses) rests(h Hold) bool { return a.Now().SinceBoot < h.Ends+a.Quarantine }

// sweep removes holds of rested addresses, if there are many.
func (a *Addresses) sweep() {
	if len(a.holds) <= maxHolds {
		return
	}
	for addr, h := range a.holds {
		if _, used := a.used[addr]; !used && !a.rests(h) {
			a.drop(addr)
		}
	}
}

// drop removes a hold. If the file cannot be deleted, the next start removes it.
func (a *Addresses) drop(addr netip.Addr) {
	delete(a.holds, addr)
	_ = a.Dir.Remove(addr.String() + suffix)
}

func (a *Addresses) keep(h Hold) error {
	a.holds[h.Address] = h
	return h.Write(a.Dir)
}

// Write stores the hold for the next Open. It does not sync, because holds end with a reboot.
func (h Hold) Write(dir *privdir.Dir) error {
	text, err := json.Marshal(h)
	if err != nil {
		return err
	}
	return dir.Publish(h.Address.String()+suffix, append(text, '\n'), privdir.Unsynced)
}

// TakeForeign registers an address that another IPAM plugin assigned.
func (a *Addresses) TakeForeign(addr netip.Addr, gen endpoint.Generation) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if other, used := a.used[addr]; used {
		return api.Errorf(api.AlreadyExists, "address %s: endpoint %s has it", addr, other.Generation)
	}
	a.used[addr] = user{Generation: gen}
	return nil
}

// TakeIPv6 adds an IPv6 address to an address that an endpoint has just taken. Cancel and
// Release return both.
func (a *Addresses) TakeIPv6(addr, addr6 netip.Addr) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	if other, used := a.used6[addr6]; used {
		return api.Errorf(api.AlreadyExists, "address %s: endpoint %s has it", addr6, other)
	}
	for _, h := range a.holds {
		if h.Address6 == addr6 && h.Address != addr && a.leased(h) {
			return api.Errorf(api.AlreadyExists, "address %s: a lease has it", addr6)
		}
	}
	by := a.used[addr]
	by.addr6 = addr6
	a.used[addr], a.used6[addr6] = by, by.Generation
	return nil
}

func (a *Addresses) free(addr netip.Addr) {
	delete(a.used6, a.used[addr].addr6)
	delete(a.used, addr)
}

// Holder returns the endpoint that has the address, or zero.
func (a *Addresses) Holder(addr netip.Addr) endpoint.Generation {
	a.mu.Lock()
	defer a.mu.Unlock()
	if addr.Is6() {
		return a.used6[addr]
	}
	return a.used[addr].Generation
}

// TakeLease assigns the address of a lease.
func (a *Addresses) TakeLease(id, owner string, gen endpoint.Generation) (netip.Addr, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	h, ok := a.lease(id)
	_, used := a.used[h.Address]
	switch {
	case !ok:
		return h.Address, api.Errorf(api.NotFound, "lease %.64q: is not open (it expired, was released, or was used)", id)
	case used:
		return h.Address, api.Errorf(api.AlreadyExists, "lease %s: another ADD is using it", id)
	case h.Owner != "" && h.Owner != owner:
		return h.Address, api.Errorf(api.StaleIdentity, "lease %s: belongs to %s, not to %q", id, h.Owner, owner)
	}
	a.used[h.Address] = user{Generation: gen}
	return h.Address, nil
}

func (a *Addresses) lease(id string) (Hold, bool) {
	for _, h := range a.holds {
		if h.Lease == id && a.leased(h) {
			return h, true
		}
	}
	return Hold{}, false
}

// Confirm removes the address's hold. Call it after you have written the endpoint's
// record.
func (a *Addresses) Confirm(addr netip.Addr) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if _, held := a.holds[addr]; held {
		a.drop(addr)
	}
}

// Cancel returns an address of Take. A lease is open again.
func (a *Addresses) Cancel(addr netip.Addr) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.free(addr)
}

// Release lets an endpoint's address rest and calls forget, which removes the record.
// It stores the hold first, so that the address rests after a crash too.
func (a *Addresses) Release(addr netip.Addr, forget func() error) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.rest(addr)
	if err := forget(); err != nil {
		return err
	}
	a.free(addr)
	return nil
}

// Lease reserves an address for an endpoint of owner; empty: for any endpoint. never is that of Preference.
func (a *Addresses) Lease(
	pool string, want netip.Addr, owner string, ttl time.Duration, never ...netip.Prefix,
) (Hold, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	addr, err := a.find(pool, want, Preference{Never: never})
	if err != nil {
		return Hold{}, err
	}
	now := a.Now()
	h := Hold{Address: addr, Address6: a.Pools[pool].Twin(addr), Lease: endpoint.NewGeneration().String(), Owner: owner, BootID: now.BootID, Ends: now.SinceBoot + ttl}
	if other, used := a.used6[h.Address6]; used {
		return Hold{}, api.Errorf(api.AlreadyExists, "requested address %s: endpoint %s has its IPv6 address %s", addr, other, h.Address6)
	}
	if err := a.keep(h); err != nil {
		a.drop(addr)
		return Hold{}, api.Retryablef(api.Unavailable, "lease %s: %v", addr, err)
	}
	return h, nil
}

// EndLease ends a lease early, if it exists.
func (a *Addresses) EndLease(id string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	h, ok := a.lease(id)
	if !ok {
		return nil
	}
	if _, used := a.used[h.Address]; used {
		return api.Retryablef(api.FailedPrecondition, "lease %s: an ADD is using it", id)
	}
	a.rest(h.Address)
	return nil
}

// rest starts the rest of an address. On a full disk the hold is only in memory.
func (a *Addresses) rest(addr netip.Addr) {
	now := a.Now()
	_ = a.keep(Hold{Address: addr, BootID: now.BootID, Ends: now.SinceBoot})
}

// Count describes a pool. Resting addresses are free: find uses them if there are no
// others.
type Count struct{ Total, Used, Resting uint32 }

func (c Count) Free() uint32 { return c.Total - c.Used }

// Count counts a pool's addresses. Leased ones are used, and so are those in a foreign prefix.
func (a *Addresses) Count(pool string, foreign ...netip.Prefix) Count {
	a.mu.Lock()
	defer a.mu.Unlock()
	p := a.Pools[pool]
	c := Count{Total: p.Slots()}
	taken := map[uint32]bool{}
	take := func(addr netip.Addr, child bool) {
		all := endpoint.SlotAddresses(addr)
		addrs := []netip.Addr{addr}
		if pool == Children {
			addrs = all[2:3] // the child's own address
		} else if child {
			addrs = all[:]
		}
		for _, addr := range addrs {
			if slot, err := p.SlotOf(addr); err == nil {
				taken[slot] = true
			}
		}
	}
	if len(foreign) > 0 {
		others := Preference{Never: foreign}
		for slot := range c.Total {
			addr := p.At(slot)
			whole := endpoint.SlotAddresses(addr)
			if others.excludes(addr, p.Twin(addr)) || (pool == Children && others.excludes(whole[:]...)) {
				taken[slot] = true
			}
		}
	}
	for addr, by := range a.used {
		take(addr, by.child)
	}
	for addr, h := range a.holds {
		if a.leased(h) {
			take(addr, false)
		} else if slot, err := p.SlotOf(addr); err == nil && !taken[slot] && a.rests(h) {
			c.Resting++
		}
	}
	c.Used = uint32(len(taken))
	return c
}
