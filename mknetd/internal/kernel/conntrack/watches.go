package conntrack

import (
	"context"
	"errors"
	"net/netip"
	"os"
	"sync"
	"time"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
)

// A watch lets the walk of a DEL serve the next ADD of the address too:
//
//  1. Watch marks the address's cell. From then on, bpf/sightings.c reports each new flow to the
//     address. If it cannot, it sets the cell to seen, which spoils the watch.
//  2. The caller drains the network stack, so that each earlier flow is in the table.
//  3. FlushWatched walks the table, and deletes the earlier flows.
//  4. Flush deletes the reported flows by their tuples, which needs no walk.
type watch struct {
	address  netip.Addr
	began    time.Time
	walked   bool   // step 3 has succeeded, after step 2
	inserted uint32 // see countInserted; before that walk
	replies  []Tuple
}

// These limit the memory of all watches to about 3 MiB.
const (
	maxWatches    = 1024
	flowsPerWatch = 64
)

type watches struct {
	sync.Mutex
	reports *ebpf.Map
	// A cell has only its newest watch, because Watch erases the sign that an older one is spoilt.
	byCell map[int64]*watch
}

// Watch begins to collect the new flows to addresses that are about to lose their endpoint.
func (s *Sightings) Watch(addresses ...netip.Addr) {
	if s == nil || tracksElsewhere() {
		return
	}
	s.watches.Lock()
	defer s.watches.Unlock()
	_ = s.readReportsLocked() // it only makes room; endWatch reads again
	if len(s.watches.byCell) >= maxWatches {
		clear(s.watches.byCell)
		s.surveys.Go(s.survey) // it will find most of those addresses without an entry
	}
	for _, a := range addresses {
		s.setCell(a, watched)
		s.watches.byCell[s.cellOf(a)] = &watch{address: a, began: time.Now()}
	}
}

// FlushWatched has the result of the function Flush, and always walks the table. All packets that were
// within a hook of netfilter at the time drained must have left it.
func (s *Sightings) FlushWatched(ctx context.Context, drained time.Time, addresses ...netip.Addr) error {
	if s == nil {
		return Flush(ctx, addresses...)
	}
	inserted, err := s.countInserted()
	inDoubt := err != nil || queuesPackets()
	if err := Flush(ctx, addresses...); err != nil || inDoubt {
		return err
	}
	s.watches.Lock()
	defer s.watches.Unlock()
	for _, a := range addresses {
		if w := s.watchOfLocked(a); w != nil && w.began.Before(drained) {
			w.walked = true
			w.inserted = inserted
		}
	}
	return nil
}

// deleteReported returns true if it has deleted all entries of the address.
func (s *Sightings) deleteReported(ctx context.Context, a netip.Addr) bool {
	w := s.endWatch(a)
	if w == nil || !w.walked || !s.sawAllSince(w.inserted) {
		return false
	}
	// The kernel finds an entry by either tuple. After DNAT the first may now be that of another
	// endpoint's flow, and an entry from a clash has only the second (nf_ct_resolve_clash_harder).
	var entries []*Entry
	for _, reply := range w.replies {
		entries = append(entries, &Entry{Original: reply})
	}
	return Delete(ctx, entries) == nil
}

// endWatch returns the address's watch with all its flows; nil if it is missing or spoilt.
func (s *Sightings) endWatch(a netip.Addr) *watch {
	s.watches.Lock()
	defer s.watches.Unlock()
	w := s.watchOfLocked(a)
	if w == nil {
		return nil
	}
	err := s.readReportsLocked()
	spoilt := err != nil || s.cell(a) != watched
	s.setCell(a, seen)
	delete(s.watches.byCell, s.cellOf(a))
	if spoilt {
		return nil
	}
	return w
}

func (s *Sightings) watchOfLocked(a netip.Addr) *watch {
	w := s.watches.byCell[s.cellOf(a)]
	if w == nil || w.address != a {
		return nil
	}
	return w
}

// readReportsLocked gives the watches all flows that were reported before the call.
func (s *Sightings) readReportsLocked() error {
	for range s.watches.reports.MaxEntries() { // a flood must not keep it here
		var report bpf.SightingsReply
		err := s.watches.reports.LookupAndDelete(nil, &report)
		if errors.Is(err, ebpf.ErrKeyNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		reply := tupleOf(report)
		w := s.watchOfLocked(reply.From.Addr())
		switch {
		case w == nil:
		case len(w.replies) == flowsPerWatch:
			s.setCell(w.address, seen)
		default:
			w.replies = append(w.replies, reply)
		}
	}
	return nil
}

func tupleOf(r bpf.SightingsReply) Tuple {
	t := Tuple{From: r.From, To: r.To, FromPort: bpf.Port(r.FromPort), ToPort: bpf.Port(r.ToPort), Protocol: r.Protocol}
	if r.Family == unix.AF_INET {
		t.From = netip.AddrFrom4([4]byte(r.From[:4])).As16()
		t.To = netip.AddrFrom4([4]byte(r.To[:4])).As16()
	}
	return t
}

// queuesPackets returns true if a program takes packets by NFQUEUE. It could keep one that has passed
// bpf/sightings.c out of the table for any time.
func queuesPackets() bool {
	queues, err := os.ReadFile("/proc/thread-self/net/netfilter/nfnetlink_queue")
	if errors.Is(err, os.ErrNotExist) {
		return false
	}
	return err != nil || len(queues) > 0
}
