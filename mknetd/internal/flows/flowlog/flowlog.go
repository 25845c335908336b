// Package flowlog keeps the record of the endpoints' flows. It moves records from the ring of
// the eBPF programs into a history in kernel memory, which outlives mknetd. Clients and the
// file each read that history at their own pace, so none of them can delay anything.
package flowlog

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/kernel/datapath/flowring"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

const (
	drainEvery = 100 * time.Millisecond
	sweepEvery = 30 * time.Second
)

// Kernel is a *flowring.Maps.
type Kernel interface {
	Peek(func(*flowring.Record)) uint64
	Free(end uint64)

	EnsureShare(endpoint uint64) error
	RemoveShare(endpoint uint64) error
	Shares() ([]uint64, error)
	Lost(endpoint uint64) (uint64, error)

	Blocks() ([]uint64, error)
	ReadBlock(number uint64) ([]byte, error)
	WriteBlock(number uint64, data []byte) error
	RemoveBlock(number uint64) error

	Close()
}

// Config connects a Log to the node.
type Config struct {
	Open        func() (Kernel, error) // called at the first use
	Resume      bool                   // an earlier process has recorded
	Existing    func() []endpoint.Generation
	SharedNames func(endpoint uint64, peer netip.Addr) []string
	HasTLSRule  func(owner netip.Addr, name string) bool

	File      string // for JSON lines; empty: none
	FileBytes int64  // at which it is rotated
}

// Log is the record of one node. It is safe for concurrent use, and costs nothing until
// an endpoint is recorded.
type Log struct {
	cfg     Config
	opened  chan struct{} // closed when history is set
	readers chan struct{} // limits the memory for pages
	watched wakeup.Signal // ends the rest of Run

	mu      sync.Mutex
	history *history
	legends legends
	traces  []*expected
	closed  bool
	added   chan struct{} // closed by the next record

	lost                atomic.Uint64 // by the kernel, for all endpoints
	recordErr, writeErr atomic.Pointer[error]
	unwatched           sync.Map // errors of Watch, by ID
}

var errClosed = api.Retryablef(api.Unavailable, "mknetd is stopping")

// New makes a Log. Call Watch for all recorded endpoints, and then Run.
func New(cfg Config) *Log {
	return &Log{
		cfg:     cfg,
		legends: legends{},
		opened:  make(chan struct{}),
		added:   make(chan struct{}),
		readers: make(chan struct{}, 2),
		watched: wakeup.NewSignal(),
	}
}

func (l *Log) openLocked() error {
	if l.closed {
		return errClosed
	}
	if l.history != nil {
		return nil
	}
	k, err := l.cfg.Open()
	if err != nil {
		return err
	}
	h, err := loadHistory(k)
	if err != nil {
		k.Close()
		return fmt.Errorf("read the history of flows: %w", err)
	}
	l.history = h
	close(l.opened)
	return nil
}

// Watch records an endpoint that has these rules. It returns the legend for its point.
// A failure must not keep a policy from the kernel, so only Trouble reports its reason.
func (l *Log) Watch(ep *endpoint.Endpoint, rules []policy.Rules) (legend uint32, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	o := owner{ep.Generation, ep.Address, ep.Attachment, ep.Pod}
	err := l.openLocked()
	if err == nil {
		err = l.history.kernel.EnsureShare(o.id())
	}
	if err != nil {
		l.unwatched.Store(o.id(), fmt.Errorf("the flows of %s are not recorded: %w", ep.Address, err))
		return 0, false
	}
	l.unwatched.Delete(o.id())
	l.watched.Send()
	l.settleLocked(o.id())
	log := l.logLocked(o.id())
	log.owner = o
	log.exists = true
	log.legend = l.legends.add(rules, ep.List != "")
	return log.legend, true
}

// Settle stores an endpoint's waiting records. Call it before the endpoint leaves the data path,
// because a record gets its other names from the endpoint's rules. Watch and Unwatch store them too.
func (l *Log) Settle(id uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.settleLocked(id)
}

func (l *Log) settleLocked(id uint64) {
	if l.history != nil && l.history.logs[id] != nil && l.history.logs[id].legend != 0 {
		_ = l.drainLocked() // Run tries again, and reports an error
	}
}

// Unwatch notes that an endpoint is no longer recorded. Its records stay. Before mknetd
// forgets a deleted endpoint, this stores the last records together with its name.
func (l *Log) Unwatch(id uint64, deleted bool) {
	l.unwatched.Delete(id)
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.history == nil || l.history.logs[id] == nil {
		return
	}
	l.settleLocked(id)
	l.history.logs[id].legend, l.history.logs[id].exists = 0, !deleted
	if deleted {
		_ = l.drainLocked() // Run tries again, and reports an error
		l.history.logs[id].endSeq = l.history.next
	}
	l.wakeLocked()
}

// logLocked returns the log of an endpoint. A new one knows only half of the generation.
func (l *Log) logLocked(id uint64) *endpointLog {
	log := l.history.logs[id]
	if log == nil {
		log = &endpointLog{}
		binary.BigEndian.PutUint64(log.generation[:], id)
		l.history.logs[id] = log
	}
	return log
}

func (l *Log) wakeLocked() {
	close(l.added)
	l.added = make(chan struct{})
}

// drainLocked moves all records and losses from the kernel's ring into the history.
func (l *Log) drainLocked() error {
	if err := l.openLocked(); err != nil {
		return err
	}
	h := l.history
	before := h.committed
	if err := h.commit(); err != nil {
		return err
	}
	type destination struct {
		endpoint uint64
		peer     netip.Addr
	}
	shared, tooSoon := map[destination][]string{}, map[uint64]uint64{}
	h.ring = h.kernel.Peek(func(r *flowring.Record) {
		if r.Note == flowring.TooSoon {
			tooSoon[r.Endpoint]++
			return
		}
		var others []string
		if r.SharedAddress {
			to := destination{r.Endpoint, r.Peer}
			names, known := shared[to]
			if !known {
				names = l.cfg.SharedNames(r.Endpoint, r.Peer)
				shared[to] = names
			}
			others = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == string(r.Name) })
		}
		log := l.logLocked(r.Endpoint)
		l.markTraceLocked(log, r)
		others = log.withoutTracedNames(r, others)
		if r.Hello == flowring.HelloUnpaired && !r.HTTP && !l.cfg.HasTLSRule(log.address, string(r.Name)) {
			r.Hello = flowring.HelloNotListed
		}
		l.legends.describe(r)
		h.add(log, r, l.legends.rule(r)+l.legends.entry(r), others)
	})
	for id, count := range tooSoon {
		h.add(l.logLocked(id), lossRecord(count, flowring.TooSoon), "", nil)
	}
	err := cmp.Or(l.addLossesLocked(), h.commit())
	if h.committed != before {
		l.wakeLocked()
	}
	return err
}

func (l *Log) addLossesLocked() error {
	h := l.history
	sum, err := h.kernel.Lost(0)
	if err != nil || sum == l.lost.Load() {
		return err
	}
	for id, log := range h.logs {
		lost, err := h.kernel.Lost(id)
		if err != nil {
			return err
		}
		if lost > log.lost {
			h.add(log, lossRecord(lost-log.lost, flowring.NoNote), "", nil)
		}
	}
	l.lost.Store(sum)
	return nil
}

// sweepLocked frees the state of deleted endpoints and of old rules. Drain the ring first.
func (l *Log) sweepLocked() error {
	h := l.history
	exists := map[uint64]bool{0: true}
	for _, g := range l.cfg.Existing() {
		exists[binary.BigEndian.Uint64(g[:])] = true
	}
	for id, log := range h.logs {
		log.exists = exists[id]
	}
	l.legends.sweep(h.logs)
	shares, err := h.kernel.Shares()
	for _, id := range shares {
		if !exists[id] {
			err = cmp.Or(err, h.kernel.RemoveShare(id))
		}
	}
	return cmp.Or(err, h.forgetDeleted())
}

// Run reads the ring and writes the file until ctx ends.
func (l *Log) Run(ctx context.Context) {
	if !l.cfg.Resume {
		select {
		case <-l.opened:
		case <-ctx.Done():
			return
		}
	}
	if l.cfg.File != "" {
		defer l.startFile(ctx)()
	}
	swept := time.Now()
	for first := true; wakeup.Tick(ctx, drainEvery); first = false {
		l.mu.Lock()
		err := l.drainLocked()
		sweeps := err == nil && time.Since(swept) > sweepEvery
		if sweeps {
			err, swept = l.sweepLocked(), time.Now()
		}
		rests := err == nil && (first || sweeps) && l.isUnusedLocked()
		if rests {
			l.watched.Clear()
		}
		l.mu.Unlock()
		l.recordErr.Store(&err)
		if rests {
			select {
			case <-ctx.Done():
			case <-l.watched:
			case <-time.After(sweepEvery):
			}
		}
	}
}

// isUnusedLocked returns true if no record can come before the next Watch, because no endpoint has a share of the ring.
func (l *Log) isUnusedLocked() bool {
	shares, err := l.history.kernel.Shares()
	return err == nil && !slices.ContainsFunc(shares, func(id uint64) bool { return id != 0 })
}

// Lost returns how many records have found no room in the ring since the node's boot.
func (l *Log) Lost() uint64 { return l.lost.Load() }

// Trouble returns the reason why records do not reach the history or the file now.
func (l *Log) Trouble() error {
	for _, err := range l.unwatched.Range {
		return err.(error)
	}
	return cmp.Or(*cmp.Or(l.recordErr.Load(), new(error)), *cmp.Or(l.writeErr.Load(), new(error)))
}

// Close closes the kernel's maps. The programs go on recording.
func (l *Log) Close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.history != nil && !l.closed {
		l.history.kernel.Close()
	}
	l.closed = true
}
