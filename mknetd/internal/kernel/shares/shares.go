// Package shares divides the host's conntrack table and its NAT ports among the endpoints.
// No rule counts flows, so a new flow costs the same however many there are. Instead the
// Keeper reads the table when it has grown, and acts only if a resource runs short. It never
// touches an entry that no endpoint has begun. See docs/reference/limits.md.
package shares

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math"
	"net/netip"
	"slices"
	"sync/atomic"
	"time"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/kernel/conntrack"
)

const (
	pollEvery = 100 * time.Millisecond // reads only the number of entries

	// Pauses between readings of a table that does not grow.
	quietPause = 30 * time.Second // too small for any pressure
	busyPause  = 10 * time.Second
	// After an eviction, new entries replace expired ones and their number hides the growth.
	// After a refusal, an endpoint waits for its end. After an error, nothing keeps the shares.
	actedPause = 2 * time.Second

	// A flood is slowed down. Afterwards it stays slow enough that the Keeper sees the
	// next one before a resource is full.
	floodPerSecond, floodTime         = 1000, 30 * time.Second
	probationPerSecond, probationTime = 10_000, 10 * time.Minute
)

// Restriction says that an endpoint has exceeded its share within the last ten minutes.
type Restriction struct {
	Claim
	Flood  bool      // too many new flows; else too many open connections
	At     time.Time // when it last did
	Active bool      // its new flows are refused or slowed down now
}

// Status is the result of the last reading.
type Status struct {
	Restrictions []Restriction
	Largest      float64 // the largest part of its share that an endpoint uses
	Most         int     // entries of the endpoint with the most
	Retired, Cut uint64  // entries evicted since the start: finished or silent ones, and others
	Err          error
}

// isClear returns true if the reading has left nothing that a later one must take back.
func (s Status) isClear() bool {
	return len(s.Restrictions) == 0 && s.Largest == 0 && s.Most == 0 && s.Err == nil
}

// Keeper keeps the shares. Status works on the zero value, and concurrently with Run.
type Keeper struct {
	status atomic.Pointer[Status]
	brakes brakes
}

// Config describes the host.
type Config struct {
	Ports     int                   // of a protocol, that NAT can use towards one server
	Endpoints func() [][]netip.Addr // the addresses of each current endpoint, IPv4 first
	Log       *slog.Logger
	Name      func(netip.Addr) string // of an endpoint, for the log

	// Records lets Run rest without endpoints.
	Records interface {
		Count() int
		Notify(due wakeup.Signal)
	}
}

// Status returns the result of the last reading.
func (k *Keeper) Status() Status { return *cmp.Or(k.status.Load(), &Status{}) }

// Run keeps the shares until ctx ends, and then lifts all restrictions.
func (k *Keeper) Run(ctx context.Context, cfg Config) {
	defer k.brakes.release()
	entries := conntrack.NewGauge()
	defer entries.Close()
	var last, rested time.Time
	count, headroom, size, acted := 0, 0, tableSize(), false
	needed := wakeup.NewSignal()
	cfg.Records.Notify(needed)
	for needed.Tick(ctx, pollEvery) {
		if cfg.Records.Count() == 0 && k.Status().isClear() {
			continue
		}
		needed.Send()
		before := count
		count, _ = entries.Read()        // 0 without the module
		headroom -= max(count-before, 0) // entries that left may belong to another resource
		busy := count > min(size*tableEviction.pressureAt, cfg.Ports*portEviction.pressureAt)/100
		pause := quietPause
		if busy {
			pause = busyPause
		}
		if acted || k.Status().Err != nil {
			pause = actedPause
		}
		if due := time.Since(last) >= pause || busy && headroom <= 0; !due || time.Now().Before(rested) {
			continue
		}
		last, size = time.Now(), tableSize()
		headroom, acted = k.sweep(ctx, cfg, size)
		rested = time.Now().Add(min(3*time.Since(last), time.Second)) // a flood must not get a whole CPU this way
	}
}

// tableSize returns the most entries that the table takes. The sysctl is 0 without a limit.
func tableSize() int { return cmp.Or(conntrack.Setting("max", 0), math.MaxInt32) }

// sweep reads the table and acts. It returns how much the table may grow until the next sweep.
func (k *Keeper) sweep(ctx context.Context, cfg Config, size int) (headroom int, acted bool) {
	endpoints := owners{}
	for _, addresses := range cfg.Endpoints() {
		for _, a := range addresses {
			if a.IsValid() {
				endpoints[a.As16()] = addresses[0].As16()
			}
		}
	}
	var entries []conntrack.Entry
	var err error
	if len(endpoints) > 0 {
		entries, err = conntrack.Entries()
	}
	p, was := decide(entries, endpoints, readLifetimes(), size, cfg.Ports), k.Status()
	now := Status{
		Restrictions: restrict(was.Restrictions, p, endpoints, time.Now()), Largest: p.largest, Most: p.most,
		Retired: was.Retired + uint64(len(p.retire)), Cut: was.Cut + uint64(len(p.cut)),
	}
	// Brakes first, or the flood would take the freed entries.
	now.Err = errors.Join(err, k.brakes.set(byAddress(rates(now.Restrictions), endpoints)), conntrack.Delete(ctx, p.cut), conntrack.Retire(ctx, p.retire))
	k.status.Store(&now)
	if now.Err != nil && was.Err == nil && ctx.Err() == nil {
		cfg.Log.Error("keep the shares of conntrack", "err", now.Err)
	}
	for _, r := range now.Restrictions {
		if r.Active && !slices.ContainsFunc(was.Restrictions, func(old Restriction) bool { return old.Claim == r.Claim && old.Active }) {
			cfg.Log.Warn("an endpoint is beyond its share",
				"address", r.Endpoint, "of", r.Resource.String(), "flood", r.Flood, "name", cfg.Name(r.Endpoint))
		}
	}
	return p.headroom, len(p.retire)+len(p.refused) > 0
}

// restrict returns the plan's restrictions, and the earlier ones that still matter.
func restrict(earlier []Restriction, p plan, endpoints owners, now time.Time) (all []Restriction) {
	for _, c := range p.refused {
		all = append(all, Restriction{Claim: c, At: now, Active: true})
	}
	for _, c := range p.flooding {
		all = append(all, Restriction{Claim: c, Flood: true, At: now, Active: true})
	}
	for _, r := range earlier {
		renewed := slices.ContainsFunc(all, func(n Restriction) bool { return n.Claim == r.Claim && n.Flood == r.Flood })
		_, exists := endpoints[r.Endpoint.As16()]
		if age := now.Sub(r.At); !renewed && age < probationTime && exists {
			r.Active = r.Flood && age < floodTime
			all = append(all, r)
		}
	}
	return all
}

// rates returns how many new flows a second the restrictions allow.
func rates(restrictions []Restriction) map[Claim]uint64 {
	perSecond := map[Claim]uint64{}
	limit := func(c Claim, rate uint64) {
		if have, ok := perSecond[c]; !ok || rate < have {
			perSecond[c] = rate
		}
	}
	for _, r := range restrictions {
		if r.Flood { // towards all servers, or it would turn to the next one
			limit(Claim{r.Endpoint, table}, probationPerSecond)
		}
		switch {
		case r.Active && r.Flood:
			limit(r.Claim, floodPerSecond)
		case r.Active:
			limit(r.Claim, 0)
		}
	}
	return perSecond
}

// byAddress gives each rate to those addresses of its endpoint that can use the resource.
func byAddress(perSecond map[Claim]uint64, endpoints owners) map[Claim]uint64 {
	all := map[Claim]uint64{}
	for c, rate := range perSecond {
		for a, owner := range endpoints {
			if owner.Addr() == c.Endpoint && (c.Resource == table || a.Addr().Is6() == c.Resource.Server.Addr().Is6()) {
				all[Claim{a.Addr(), c.Resource}] = rate
			}
		}
	}
	return all
}
