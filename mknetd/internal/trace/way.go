package trace

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/spec/api"
)

const (
	// answerWait is shorter than a TCP retransmission (RFC 6298: 1 s), so that the probe is
	// one packet.
	answerWait = 900 * time.Millisecond
	// A busy kernel can hold a packet in a queue. If one has not reached an end, a trace looks
	// again after each queuePause, for queueWait in all.
	queuePause = 100 * time.Millisecond
	queueWait  = 2 * time.Second
)

// progress is how far a packet has come.
type progress int

const (
	unseen    progress = iota
	arrived            // at a program or at the firewall
	routing            // all rules before the route lookup have let it pass
	routed             // the host has a route for it
	through            // it has passed the last rule
	delivered          // a program has given it to an endpoint
)

// leg is one direction of the flow.
type leg struct {
	progress
	// The packet as the host routes it, after NAT has changed its destination.
	from   netip.Addr
	to     netip.AddrPort
	link   int // index of the link on which it came
	mark   uint32
	toHost bool  // it has reached INPUT
	ttl    uint8 // or the hop limit, when it was last seen
}

func (l *leg) reach(p progress) { l.progress = max(l.progress, p) }

func (l *leg) underWay() bool { return l.progress > unseen && l.progress < through }

// way collects the hops of a packet and its answer.
type way struct {
	job
	view     View
	send     func(job) (*socket, error)
	programs *datapath.Trace // nil: no eBPF program sees the flow
	rules    *rules          // nil: the kernel cannot trace nf_tables
	legacy   bool            // iptables is not part of nf_tables

	hops           []hop
	packets        map[time.Duration]*evaluation // packets in eBPF programs, by their start time
	packet, answer leg
	echo           echo // what our own socket got
	lost           bool // events of the kernel
	egressDenied   bool // by a rule of the sender's policy
	byOrigin       bool // see datapath.TraceEvent
	relayed        bool // the link has given the packet to the HTTP relay
	checksName     bool // a tls or http rule of the groups has admitted the packet
}

func (w *way) leg(answer bool) *leg {
	if answer {
		return &w.answer
	}
	return &w.packet
}

// run follows a packet and its answer.
func (t *Tracer) run(ctx context.Context, j job) (reply api.TraceReply, err error) {
	w := &way{job: j, view: t.View, send: t.send, legacy: isLegacy(ctx), packets: map[time.Duration]*evaluation{}}
	if w.rules, err = openRules(j.flow); err == nil {
		defer w.rules.close()
	} else if !w.legacy {
		return reply, fmt.Errorf("trace the rules: %w", err)
	}
	var before, after map[legacyRule]uint64
	counted := legacyProgram(j.family(), w.legacy)
	if counted != "" {
		if before, err = counters(ctx, counted); err != nil {
			return reply, fmt.Errorf("read the counters of legacy iptables: %w", err)
		}
	}
	if dp := t.View.Datapath(); dp != nil && j.inject == nil { // the programs do not report a probe
		w.programs, err = dp.Trace(datapath.TraceFilter{From: j.From, To: j.To, Protocol: j.Protocol, Port: j.Port}, maxWatch+time.Minute)
		if errors.Is(err, datapath.ErrTraces) {
			err = api.Retryablef(api.ResourceExhausted, "%d traces are running already: end one, or wait", datapath.MaxTraces)
		}
		if err != nil {
			return reply, err
		}
		defer func() {
			if err := w.programs.Close(); err != nil {
				t.Log.Error("end a trace", "err", err)
			}
		}()
	}
	if err := w.follow(ctx); err != nil {
		return reply, err
	}
	if counted != "" {
		if after, err = counters(ctx, counted); err != nil {
			return reply, fmt.Errorf("read the counters of legacy iptables: %w", err)
		}
		w.count(counted, before, after)
	}
	return w.reply(), nil
}

// follow collects events until the answer has come or its time is over.
func (w *way) follow(ctx context.Context) (err error) {
	if w.watch > 0 {
		err = w.collect(ctx, w.watch, w.seen)
		if err == nil && w.seen() {
			// The whole time, because the trace may have begun in the middle of the first packet's way.
			err = w.collect(ctx, answerWait, func() bool { return false })
		}
	} else {
		err = w.sendPacket(ctx)
	}
	if err == nil {
		err = w.catchUp(ctx)
	}
	for waited := time.Duration(0); err == nil && waited < queueWait && w.mayBeQueued(); waited += queuePause {
		if err = w.collect(ctx, queuePause, w.answered); err == nil {
			err = w.catchUp(ctx)
		}
	}
	return err
}

// sendPacket sends the packet. The events wait in their queues meanwhile.
func (w *way) sendPacket(ctx context.Context) error {
	if w.inject != nil {
		return w.inject(ctx)
	}
	s, err := w.send(w.job)
	if err != nil {
		return err
	}
	defer s.close()
	if s.onLink { // the endpoint gets the answer, so only the hops show it
		err := w.collect(ctx, answerWait, w.answered)
		if w.answered() && s.wasReset() {
			w.echo.err = unix.ECONNREFUSED
		}
		return err
	}
	w.echo = s.receive(ctx, answerWait)
	return nil
}

func (w *way) seen() bool { return w.packet.progress > unseen || w.answer.progress > unseen }

func (w *way) answered() bool { return w.answer.progress == delivered }

func (w *way) mayBeQueued() bool {
	if w.echo.came() || w.firstDrop() != nil {
		return false
	}
	return w.packet.underWay() || w.answer.underWay() || w.watch == 0 && !w.seen()
}

// queues returns the event queues of the programs and the rules. A missing one is nil.
func (w *way) queues() (events <-chan datapath.TraceEvent, messages <-chan message) {
	if w.programs != nil {
		events = w.programs.Events()
	}
	if w.rules != nil {
		messages = w.rules.messages
	}
	return events, messages
}

var errDeaf = errors.New("trace: cannot read the kernel's messages any more")

// collect takes events until done is true, or the time is over.
func (w *way) collect(ctx context.Context, limit time.Duration, done func() bool) error {
	events, messages := w.queues()
	for over := time.After(limit); !done(); {
		select {
		case ev, open := <-events:
			if !open {
				return errDeaf
			}
			w.program(ev)
		case m, open := <-messages:
			if !open {
				return errDeaf
			}
			w.rule(ctx, m)
		case <-over:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// catchUp takes all events that the kernel has sent until now, however late their readers are.
func (w *way) catchUp(ctx context.Context) error {
	if w.programs != nil {
		lost, err := w.programs.Sync()
		if err != nil {
			return err
		}
		w.lost = w.lost || lost
	}
	if w.rules != nil && !w.rules.sync(ctx) {
		w.lost = true
	}
	events, messages := w.queues()
	for range len(events) {
		w.program(<-events)
	}
	for range len(messages) {
		w.rule(ctx, <-messages)
	}
	return context.Cause(ctx)
}
