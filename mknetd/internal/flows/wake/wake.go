// Package wake tells runtimes that a packet waits for a parked child, and delivers it after the resume.
//
// Each parked child has a packet socket on its host link (tap.go). That socket sees a packet only after all rules have
// admitted it. Flow records would not do: they miss open connections, and children without a policy.
package wake

import (
	"context"
	"log/slog"
	"net/netip"
	"slices"
	"sync"
	"time"

	"mknet/internal/wakeup"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// holdTime is how long packets wait, and so the least time between two events of a child that stays parked. A policy
// remembers a SYN for as long.
const holdTime = 30 * time.Second

// Rules knows the policies in force.
type Rules interface {
	// Epochs returns numbers that change with the rules of the endpoint at an address.
	Epochs(netip.Addr) [2]uint32
}

// Watcher watches all parked children. You may use it concurrently.
type Watcher struct {
	store       *records.Store
	log         *slog.Logger
	rules       Rules
	isDiagnosis func(packet []byte) bool
	due         wakeup.Signal

	mu       sync.Mutex
	children map[endpoint.Generation]*child
	events   uint64        // the number of events so far
	added    chan struct{} // closed by the next event
}

// child is one wait for a packet, and then for the resume.
type child struct {
	stopReading context.CancelFunc
	attached    wakeup.Signal

	event uint64 // its number; 0: no packet waits
	since time.Time

	collect func() // takes the waiting packets from the socket; nil: none waits
}

// New returns a Watcher. It ignores the IP packets for which isDiagnosis returns true.
func New(store *records.Store, log *slog.Logger, rules Rules, isDiagnosis func(packet []byte) bool) *Watcher {
	return &Watcher{
		store:       store,
		log:         log,
		rules:       rules,
		isDiagnosis: isDiagnosis,
		due:         wakeup.NewSignal(),
		children:    map[endpoint.Generation]*child{},
		added:       make(chan struct{}),
	}
}

// Start watches the parked children until you call stop.
func (w *Watcher) Start() (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	w.store.Notify(w.due)
	running.Go(func() {
		for {
			select {
			case <-w.due:
				w.reconcile(ctx, &running)
			case <-ctx.Done():
				return
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

func isParked(ep *endpoint.Endpoint) bool { return ep.Parked && ep.State == endpoint.Ready }

// reconcile starts a wait for each parked child that has none, and stops reading for the other children.
func (w *Watcher) reconcile(ctx context.Context, running *sync.WaitGroup) {
	w.mu.Lock()
	defer w.mu.Unlock()
	parked := map[endpoint.Generation]bool{}
	for _, ep := range w.store.Select(isParked) {
		parked[ep.Generation] = true
		if w.children[ep.Generation] != nil {
			continue
		}
		reading, stopReading := context.WithCancel(ctx)
		c := &child{stopReading: stopReading, attached: wakeup.NewSignal()}
		w.children[ep.Generation] = c
		running.Go(func() {
			defer w.forget(ep.Generation)
			if err := w.hold(ctx, reading, ep, c); err != nil && reading.Err() == nil {
				w.log.Warn("cannot watch a parked child", "generation", ep.Generation.String(), "err", err)
				wakeup.Sleep(reading, holdTime)
			}
		})
	}
	for gen, c := range w.children {
		if !parked[gen] {
			c.stopReading()
		}
	}
}

// hold waits for a packet until reading ends, and keeps it until the resume. Later packets stay in the socket's buffer,
// so a flood costs mknetd no work.
func (w *Watcher) hold(ctx, reading context.Context, ep endpoint.Endpoint, c *child) error {
	t, err := openTap(ep, w.isDiagnosis)
	if err != nil {
		return err
	}
	defer t.close()
	first, err := t.await(reading)
	if err != nil {
		return err
	}
	stillAdmitted := w.admission(ep)
	var held [][]byte // stays empty if the first packet has come during the ATTACH
	w.announce(c, func() {
		if held == nil {
			held = [][]byte{first}
		}
		held = t.drain(held)
	})
	attached := false
	select {
	case <-c.attached:
		attached = true
	case <-time.After(holdTime):
	case <-ctx.Done():
	}
	w.withdraw(c)
	if attached {
		t.resend(stillAdmitted(held))
	}
	return nil
}

// admission notes the rules and ports that have just admitted a packet. No rule judges a resent frame, so stillAdmitted
// removes it if those of the child or the sender have changed since then, or if another sandbox has the endpoint.
func (w *Watcher) admission(parked endpoint.Endpoint) (stillAdmitted func(frames [][]byte) [][]byte) {
	rulesThen := w.rulesByAddress()
	then, _ := w.store.Get(parked.Generation) // a deleted endpoint gets no ATTACH
	return func(frames [][]byte) [][]byte {
		now, err := w.store.Get(parked.Generation)
		isSameChild := err == nil && now.Binding != nil && now.Binding.Sandbox == parked.ParkedSandbox
		if !isSameChild || !slices.Equal(now.Ports, then.Ports) {
			return nil
		}
		rulesNow := w.rulesByAddress()
		return slices.DeleteFunc(frames, func(frame []byte) bool {
			from, to := addressesOf(frame)
			return rulesNow[from] != rulesThen[from] || rulesNow[to] != rulesThen[to]
		})
	}
}

// ruleVersion changes with the rules of an address, and with its endpoint.
type ruleVersion struct {
	generation endpoint.Generation
	epochs     [2]uint32
}

// rulesByAddress has all endpoints, because the senders of the packets in a socket's buffer are unknown.
func (w *Watcher) rulesByAddress() map[netip.Addr]ruleVersion {
	all := map[netip.Addr]ruleVersion{}
	for _, ep := range w.store.List() {
		for _, ip := range ep.IPs() {
			all[ip.Address] = ruleVersion{ep.Generation, w.rules.Epochs(ep.Address)}
		}
	}
	return all
}

func (w *Watcher) announce(c *child, collect func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.events++
	c.event = w.events
	c.collect = collect
	c.since = time.Now().UTC()
	close(w.added)
	w.added = make(chan struct{})
}

// withdraw ends the event of a child. Its socket and its packets then belong to hold alone.
func (w *Watcher) withdraw(c *child) {
	w.mu.Lock()
	defer w.mu.Unlock()
	c.event = 0
	c.collect = nil
}

// forget ends a wait. If the child is still parked, reconcile starts the next one.
func (w *Watcher) forget(gen endpoint.Generation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.children[gen].stopReading()
	delete(w.children, gen)
	w.due.Send()
}

// Collect ends the wait for further packets. Call it before the TUN opens, because the child gets later ones directly,
// and Deliver would repeat them.
func (w *Watcher) Collect(gen endpoint.Generation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c := w.children[gen]; c != nil && c.collect != nil {
		c.collect()
	}
}

// Deliver sends the held packets to a child that has resumed. Otherwise a client would wait for its own
// retransmission, which backs off.
func (w *Watcher) Deliver(gen endpoint.Generation) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c := w.children[gen]; c != nil {
		c.event = 0
		c.attached.Send()
	}
}

// Follow calls f for each selected child for which a packet waits, now or later. It returns nil when ctx ends.
func (w *Watcher) Follow(ctx context.Context, of api.Filter, f func(api.Wakeup) error) error {
	for seen := uint64(0); ; {
		events, last, added := w.eventsAfter(seen, of)
		seen = last
		for _, event := range events {
			if err := f(event); err != nil {
				return err
			}
		}
		select {
		case <-added:
		case <-ctx.Done():
			return nil
		}
	}
}

func (w *Watcher) eventsAfter(seen uint64, of api.Filter) (events []api.Wakeup, last uint64, added <-chan struct{}) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for gen, c := range w.children {
		if c.event <= seen {
			continue
		}
		if ep, err := w.store.Get(gen); err == nil && isParked(&ep) && of.Match(ep) {
			events = append(events, api.Wakeup{Time: c.since, Generation: gen, Attachment: ep.Attachment})
		}
	}
	return events, w.events, w.added
}
