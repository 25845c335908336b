// Package usage counts the packets and bytes that have passed to and from each endpoint. docs/usage.md says what
// counts.
//
// The kernel does the counting, also while mknetd is down: the eBPF programs for sent packets, and the last device
// before the workload for received ones. A device or a qdisc takes its counters along when it goes. So each read adds
// the growth to the endpoint's ledger, in a pinned map, before it returns a total. A reboot or a new bpffs ends that
// map, so the store gets a copy of the totals. An endpoint that has lost its ledger goes on from that copy.
//
// A child's shim drops some of the packets that it reads from the TUN. So the shim counts the received packets itself,
// in a file of package rxcount. The TUN's counter serves only a runtime that carries the packets without such a count.
//
// Lock order: an endpoint's ledger, then Meter.mu.
package usage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"sync/atomic"

	"github.com/cilium/ebpf"

	"mknet/internal/linux/netns"
	"mknet/internal/linux/uptime"
	"mknet/internal/wakeup"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Config has the dependencies of a Meter.
type Config struct {
	Log      *slog.Logger
	PinDir   string
	CountDir string // has the files of package rxcount
	Links    *links.Host
	Store    interface {
		Has(endpoint.Generation) bool
		Count() int
		Select(wanted func(*endpoint.Endpoint) bool) []endpoint.Endpoint
		Notify(due wakeup.Signal)
		SavedUsage() records.Usage
		SaveUsage(map[endpoint.Generation]api.Traffic) error
		Bills() *records.Bills
	}
	// Report returns the last counters of an endpoint's shim, or nil.
	Report func(endpoint.Generation) *api.Counters
}

// Meter reads the usage of endpoints. You may use it concurrently. Without the eBPF data path, its errors are
// os.ErrNotExist.
type Meter struct {
	cfg     Config
	ledgers [256]sync.Mutex // by the first byte of a generation
	scrapes chan chan struct{}
	awaited sync.Map    // the generations with saved totals that this mknetd has not sampled yet
	unsaved atomic.Bool // the last copy has failed

	mu   sync.Mutex // also held while a sum changes
	maps *datapath.UsageMaps
}

// New returns a Meter. Close it after its last use.
func New(cfg Config) *Meter { return &Meter{cfg: cfg, scrapes: make(chan chan struct{})} }

// Close closes the maps. The ledgers stay for the next mknetd.
func (m *Meter) Close() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.maps != nil {
		m.maps.Close()
		m.maps = nil
	}
}

func (m *Meter) open() (maps *datapath.UsageMaps, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.maps == nil {
		m.maps, err = datapath.OpenUsageMaps(m.cfg.PinDir)
	}
	return m.maps, err
}

// Read returns the present totals of an endpoint. If it cannot read a counter, it returns the last totals with the
// error.
func (m *Meter) Read(ctx context.Context, ep endpoint.Endpoint) (api.Traffic, error) {
	return m.update(ctx, ep, true)
}

// Save stores an endpoint's counters. Call it before you delete one of its devices, qdiscs or eBPF entries.
func (m *Meter) Save(ctx context.Context, ep endpoint.Endpoint) {
	_, err := m.Read(ctx, ep)
	m.warn(ctx, ep, err)
}

// Bill stores the final totals of an endpoint that has no kernel objects any more. A failed ADD has no bill.
func (m *Meter) Bill(ep endpoint.Endpoint) {
	m.ledgers[ep.Generation[0]].Lock()
	_, l, err := m.ledgerLocked(ep.Generation)
	m.ledgers[ep.Generation[0]].Unlock()
	totalsUnknown := err != nil && l.traffic() == api.Traffic{}
	if totalsUnknown || ep.State == endpoint.Allocating {
		return
	}
	bill := records.Bill{Generation: ep.Generation, Attachment: ep.Attachment, Traffic: l.traffic()}
	if err := m.cfg.Store.Bills().Keep(bill); err != nil {
		m.cfg.Log.Warn("cannot save the final totals, so a restart may lose them",
			"generation", ep.Generation.String(), "err", err)
	}
}

// End removes the ledger of an endpoint that has no record any more, and returns its final totals.
func (m *Meter) End(gen endpoint.Generation) (api.Traffic, error) {
	m.ledgers[gen[0]].Lock()
	defer m.ledgers[gen[0]].Unlock()
	m.awaited.Delete(gen)
	_ = os.Remove(m.countFile(gen)) // only a child has one
	maps, l, err := m.ledgerLocked(gen)
	switch {
	case err == nil:
		err = unlessMissing(maps.Ledgers.Delete(gen[:]))
	case errors.Is(err, os.ErrNotExist) && l.traffic() != (api.Traffic{}): // only the saved totals are left
		err = nil
	}
	return l.traffic(), err
}

// ledgerLocked returns an endpoint's ledger. That has at least the saved totals, also with an error.
func (m *Meter) ledgerLocked(gen endpoint.Generation) (maps *datapath.UsageMaps, l ledger, err error) {
	maps, err = m.open()
	if err == nil {
		l, err = load(maps, gen)
	}
	l.raiseTo(m.cfg.Store.SavedUsage().Totals[gen])
	return maps, l, err
}

// update advances an endpoint's ledger. Unless always is set, it reads the devices only after new packets.
func (m *Meter) update(ctx context.Context, ep endpoint.Endpoint, always bool) (api.Traffic, error) {
	gen := ep.Generation
	m.ledgers[gen[0]].Lock()
	defer m.ledgers[gen[0]].Unlock()
	if !m.cfg.Store.Has(gen) {
		return api.Traffic{}, api.Errorf(api.NotFound, "endpoint %s: is deleted", gen)
	}
	maps, before, err := m.ledgerLocked(gen)
	if err != nil || ep.State == endpoint.Allocating {
		return before.traffic(), err
	}
	s := sample{at: uptime.SinceBoot()}
	s.metered, err = maps.Read(ep.Address)
	if errors.Is(err, datapath.ErrNoEndpoint) { // a DEL has removed it
		return before.traffic(), nil
	}
	if err != nil {
		return before.traffic(), err
	}
	after := before
	if !always && s.metered.Offered == before.Offered && s.metered.Sent == before.Sent && before.At != 0 {
		after.At = s.at
	} else {
		if err := m.readDevices(ctx, ep, &s); err != nil {
			return before.traffic(), err
		}
		after.advance(ep, s)
	}
	if err := store(maps, gen, after); err != nil {
		return before.traffic(), err
	}
	m.awaited.Delete(gen)
	if before.At == 0 && before.traffic() != (api.Traffic{}) {
		m.cfg.Log.Warn("the kernel has lost the usage of an endpoint, so its totals may lack the packets since savedAt",
			"generation", gen.String(), "savedAt", m.cfg.Store.SavedUsage().SavedAt, "name", records.Name(ep))
	}
	return after.traffic(), m.addToSum(maps, ep.Mode, before, after)
}

func (m *Meter) readDevices(ctx context.Context, ep endpoint.Endpoint, s *sample) (err error) {
	m.readShim(ep, s)
	s.device, err = m.cfg.Links.Delivered(ep)
	if err != nil || ep.Bandwidth == nil || s.device.Index == 0 {
		return err
	}
	s.ingressDrops, err = m.cfg.Links.LimitDrops(ep, endpoint.InHost, nil)
	if err != nil || ep.Bandwidth.EgressRate == 0 {
		return err
	}
	ns, err := netns.Find(ctx, ep.Namespace)
	if errors.Is(err, netns.ErrGone) {
		return nil
	}
	if err != nil {
		return err
	}
	defer ns.Close()
	s.egressDrops, err = m.cfg.Links.LimitDrops(ep, endpoint.InNamespace, ns)
	return err
}

func (m *Meter) addToSum(maps *datapath.UsageMaps, mode endpoint.Mode, before, after ledger) error {
	if before.traffic() == after.traffic() {
		return nil
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	sum, err := load(maps, sumKey(mode))
	if err != nil {
		return err
	}
	sum.addGrowth(before, after)
	return store(maps, sumKey(mode), sum)
}

// sumKey is the name of a mode, in place of a generation.
func sumKey(mode endpoint.Mode) (key endpoint.Generation) {
	copy(key[:], mode)
	return key
}

// load returns a zero ledger if there is none.
func load(maps *datapath.UsageMaps, key endpoint.Generation) (l ledger, err error) {
	err = maps.Ledgers.Lookup(key[:], &l)
	return l, unlessMissing(err)
}

func store(maps *datapath.UsageMaps, key endpoint.Generation, l ledger) error {
	if err := maps.Ledgers.Put(key[:], &l); err != nil {
		return fmt.Errorf("map usage_ledgers: %w", err)
	}
	return nil
}

func unlessMissing(err error) error {
	if err == nil || errors.Is(err, ebpf.ErrKeyNotExist) {
		return nil
	}
	return fmt.Errorf("map usage_ledgers: %w", err)
}
