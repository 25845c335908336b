package datapath

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cilium/ebpf/ringbuf"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/spec/policy"
)

// MaxTraces is the number of traces at the same time.
const MaxTraces = int(bpf.ProgramTracesTRACE_SESSIONS)

// ErrTraces means that MaxTraces traces run already. End one, or wait until one ends.
var ErrTraces = errors.New("too many traces are running")

// traceQueue is the number of events that wait for a slow reader.
const traceQueue = 4096

// TraceFilter selects a flow in both directions.
type TraceFilter struct {
	From, To netip.Addr // of one family; the zero value: any
	Protocol policy.Protocol
	Port     uint16 // port of To; 0: any
}

// TraceEvent is one step of a packet.
type TraceEvent struct {
	Began time.Duration // CLOCK_MONOTONIC; the same for all events of one packet at one hook
	Hook  string        // name of the program
	// Point is the direction in which Endpoint's rules judge; 0: the event is not about
	// rules.
	Point    policy.Direction
	Endpoint netip.Addr // 0.0.0.0: unknown
	Reply    bool       // the packet goes from To to From

	Reason  policy.Reason
	Outcome Outcome // only with reasons from 500 on
	Rule    int     // the tier's rule that matched; -1: none

	ByOrigin bool // with Entered: an allow list judges the destination before DNAT
}

// traceHooks are the programs by their numbers in bpf/hooks.h.
var traceHooks = map[bpf.ProgramSlot]string{
	bpf.ProgramSlotFROM_CONTAINER: "from_container",
	bpf.ProgramSlotTO_CONTAINER:   "to_container",
	bpf.ProgramSlotFROM_CHILD:     "from_child",
	bpf.ProgramSlotTO_CHILD:       "to_child",
	bpf.ProgramSlotHOST_EGRESS:    "host_egress",
	bpf.ProgramSlotHOST_INGRESS:   "host_ingress",
	bpf.ProgramSlotREASSEMBLED:    "reassembled",
	bpf.ProgramSlotLISTED:         "listed",
	bpf.ProgramSlotREJECTS:        "rejects",
	bpf.ProgramSlotFIRST_HOP:      "first_hop",
}

type tracer struct {
	reader *ringbuf.Reader
	read   sync.WaitGroup

	flushing sync.Mutex    // held until the reader has confirmed a flush
	flushed  chan struct{} // that confirmation; closed when the reader ends
	flushAt  atomic.Uint64 // CLOCK_MONOTONIC of the flush that awaits it, or 0

	mu       sync.Mutex
	sessions [MaxTraces]*Trace
}

// Trace is a running trace. It ends with Close, or at its end time, even if mknetd has
// died.
type Trace struct {
	d            *Datapath
	slot         int
	began, until uint64 // CLOCK_MONOTONIC, ns
	events       chan TraceEvent
	overflown    atomic.Bool // events had no room
	lostBefore   uint64      // see lostEvents
}

// openTraces ends the traces of the earlier process and starts the reader.
func (d *Datapath) openTraces() (err error) {
	for slot := range MaxTraces {
		if err := d.setSession(slot, bpf.ProgramTraceSession{}); err != nil {
			return err
		}
	}
	if d.traces.reader, err = ringbuf.NewReader(d.objects.TraceEvents); err != nil {
		return fmt.Errorf("map trace_events: %w", err)
	}
	d.traces.flushed = make(chan struct{}, 1)
	d.traces.read.Go(d.traces.follow)
	return nil
}

// closeTraces ends all traces of this process.
func (d *Datapath) closeTraces() (err error) {
	for _, t := range d.traces.sessions {
		if t != nil {
			err = errors.Join(err, t.Close())
		}
	}
	if d.traces.reader != nil {
		d.traces.flushing.Lock() // during a flush, follow looks into the buffer
		defer d.traces.flushing.Unlock()
		err = errors.Join(err, d.traces.reader.Close())
		d.traces.read.Wait()
	}
	return err
}

// Trace reports what happens to the packets of a flow, for a time. Close the result.
func (d *Datapath) Trace(f TraceFilter, ttl time.Duration) (*Trace, error) {
	now, err := monotonic()
	if err != nil {
		return nil, err
	}
	t := &Trace{d: d, began: now, until: now + uint64(ttl), events: make(chan TraceEvent, traceQueue)}
	if t.lostBefore, err = d.lostEvents(); err != nil {
		return nil, err
	}
	want := bpf.ProgramTraceSession{Until: t.until, From: bpf.WholeAddress(f.From), To: bpf.WholeAddress(f.To), Port: bpf.Port(f.Port), Proto: uint16(f.Protocol)}
	d.traces.mu.Lock()
	defer d.traces.mu.Unlock()
	if t.slot = slices.Index(d.traces.sessions[:], nil); t.slot < 0 {
		return nil, ErrTraces
	}
	d.traces.sessions[t.slot] = t
	if err := d.setSession(t.slot, want); err != nil {
		return nil, errors.Join(err, t.endLocked())
	}
	return t, nil
}

// setSession writes a session, and the latest end of all sessions.
func (d *Datapath) setSession(slot int, s bpf.ProgramTraceSession) error {
	// Write the fields first and the end time last, so that programs never use half a
	// session.
	silent := s
	silent.Until = 0
	until := uint64(0)
	for _, t := range d.traces.sessions {
		if t != nil {
			until = max(until, t.until)
		}
	}
	err := errors.Join(d.objects.TraceSessions.Put(uint32(slot), silent), d.objects.TraceSessions.Put(uint32(slot), s),
		d.objects.TraceUntil.Put(uint32(0), until))
	if err != nil {
		return fmt.Errorf("write a trace session: %w", err)
	}
	return nil
}

// Close ends the trace. You may call it twice.
func (t *Trace) Close() error {
	t.d.traces.mu.Lock()
	defer t.d.traces.mu.Unlock()
	return t.endLocked()
}

func (t *Trace) endLocked() error {
	if t.d.traces.sessions[t.slot] != t {
		return nil
	}
	t.d.traces.sessions[t.slot] = nil
	close(t.events)
	return t.d.setSession(t.slot, bpf.ProgramTraceSession{})
}

// Events returns the channel of events, which Close closes. If the reader is slow,
// events are lost, and Sync says so.
func (t *Trace) Events() <-chan TraceEvent { return t.events }

// Sync returns when Events has all that the programs have reported until now. lost is true if
// events of this trace may be missing.
func (t *Trace) Sync() (lost bool, err error) {
	r := &t.d.traces
	r.flushing.Lock()
	defer r.flushing.Unlock()
	at, err := monotonic()
	if err != nil {
		return true, err
	}
	r.flushAt.Store(at)
	if err := r.reader.Flush(); err != nil {
		return true, fmt.Errorf("map trace_events: %w", err)
	}
	_, running := <-r.flushed
	now, err := t.d.lostEvents()
	return !running || now != t.lostBefore || t.overflown.Load(), err
}

// lostEvents counts the events of all traces that found no room in the kernel's buffer.
func (d *Datapath) lostEvents() (sum uint64, err error) {
	var cpus []bpf.ProgramTracePacket
	if err := d.objects.TracePackets.Lookup(uint32(0), &cpus); err != nil {
		return 0, fmt.Errorf("map trace_packets: %w", err)
	}
	for _, p := range cpus {
		sum += p.Lost
	}
	return sum, nil
}

// follow passes events to the traces until the reader is closed.
func (r *tracer) follow() {
	defer close(r.flushed)
	var rec ringbuf.Record
	for {
		var ev bpf.ProgramTraceEvent
		if err := r.reader.ReadInto(&rec); err == nil {
			if _, err := binary.Decode(rec.RawSample, binary.LittleEndian, &ev); err == nil {
				r.pass(&ev)
			}
		} else if !errors.Is(err, ringbuf.ErrFlushed) {
			return // the reader is closed
		}
		// During a heavy flow the buffer never gets empty. Then a later packet shows that all
		// earlier events are out.
		if at := r.flushAt.Load(); at != 0 && (ev.Began > at || r.reader.AvailableBytes() == 0) {
			r.flushAt.Store(0)
			r.flushed <- struct{}{}
		}
	}
}

func (r *tracer) pass(ev *bpf.ProgramTraceEvent) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i, t := range r.sessions {
		// The buffer may still have events for an earlier trace.
		if t == nil || ev.Sessions>>i&1 == 0 || ev.Began < t.began {
			continue
		}
		select {
		case t.events <- eventOf(ev, i):
		default:
			t.overflown.Store(true)
		}
	}
}

func eventOf(ev *bpf.ProgramTraceEvent, slot int) TraceEvent {
	out := TraceEvent{
		Began: time.Duration(ev.Began), Hook: traceHooks[bpf.ProgramSlot(ev.Hook)],
		Point: policy.Direction(ev.Dir), Endpoint: bpf.AddrOf(ev.Endpoint), Reply: ev.Replies>>slot&1 != 0,
		Reason: policy.Reason(ev.Reason), Rule: -1,
	}
	if out.Reason == policy.Entered {
		out.ByOrigin = ev.Detail != 0
	} else if _, tier := out.Reason.Tier(); !tier {
		out.Outcome = Outcome(ev.Detail)
	} else if ev.Detail != uint16(bpf.ProgramRulesNO_RULE) {
		out.Rule = int(ev.Detail)
	}
	return out
}
