package compat

import (
	"context"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"time"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// keptEvents is the number that release 0.1 documents.
const keptEvents = 8192

// Events is a slog.Handler that keeps the last records with the attribute "event". A slow
// reader loses events and never delays the log.
type Events struct {
	instance string

	mu    sync.Mutex
	ring  []slog.Record // event n is at (n-1) % keptEvents; List converts it, so that an ADD need not
	last  uint64
	added chan struct{} // the next event closes it; nil without a reader
}

// NewEvents begins with the event "started".
func NewEvents() *Events {
	e := &Events{instance: endpoint.NewGeneration().Short()}
	started := slog.NewRecord(time.Now(), slog.LevelInfo, "", 0)
	started.AddAttrs(slog.String("event", "started"))
	e.add(started)
	return e
}

// Enabled is true for all levels, because the engine logs kernel objects at level debug.
func (e *Events) Enabled(context.Context, slog.Level) bool { return true }

// WithAttrs ignores the attributes: the record of an event is complete.
func (e *Events) WithAttrs([]slog.Attr) slog.Handler { return e }

// WithGroup ignores the group.
func (e *Events) WithGroup(string) slog.Handler { return e }

// Handle keeps the record if it is an event.
func (e *Events) Handle(_ context.Context, r slog.Record) error {
	for a := range r.Attrs {
		if a.Key == "event" {
			e.add(r.Clone())
		}
	}
	return nil
}

func eventOf(r slog.Record) api.Event {
	attrs := map[string]string{}
	for a := range r.Attrs {
		attrs[a.Key] = a.Value.String()
	}
	take := func(key string) string {
		defer delete(attrs, key)
		return attrs[key]
	}
	ev := api.Event{At: r.Time, Kind: api.EventDaemon, What: take("event"), Endpoint: take("endpoint"), State: endpoint.State(take("state"))}
	ev.Generation, _ = endpoint.ParseGeneration(take("generation")) // zero if it has none
	switch r.Message {
	case "endpoint":
		ev.Kind = api.EventEndpoint
	case "object":
		kind, name, _ := strings.Cut(take("object"), " ")
		ev.Kind, ev.Object = api.EventObject, &api.ChangedObject{Kind: kind, Name: name, Where: take("where")}
	}
	if pid, err := strconv.Atoi(take("peerPid")); err == nil {
		uid, _ := strconv.ParseUint(take("peerUid"), 10, 32)
		ev.Peer = &endpoint.Process{PID: pid, UID: uint32(uid), Comm: take("peerComm")}
	}
	if len(attrs) > 0 {
		ev.Details = attrs
	}
	return ev
}

func (e *Events) add(r slog.Record) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.ring) < keptEvents {
		e.ring = append(e.ring, r)
	} else {
		e.ring[e.last%keptEvents] = r
	}
	e.last++
	if e.added != nil {
		close(e.added)
		e.added = nil
	}
}

// List returns the events after the given one, and a channel that the next event closes.
func (e *Events) List(after api.EventsAfter) (api.EventList, <-chan struct{}) {
	if after.Instance != e.instance {
		after.Seq = 0
	}
	skipped, records, added := e.since(after.Seq)
	list := api.EventList{Instance: e.instance, Lost: skipped - after.Seq}
	for i, r := range records { // without the lock, which every ADD needs
		ev := eventOf(r)
		ev.Instance, ev.Seq = e.instance, skipped+uint64(i)+1
		list.Events = append(list.Events, ev)
	}
	return list, added
}

// since copies the kept records after event seq. skipped is the number of events before them.
func (e *Events) since(seq uint64) (skipped uint64, records []slog.Record, added <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	skipped = max(seq, e.last-uint64(len(e.ring)))
	records = make([]slog.Record, 0, e.last-min(skipped, e.last))
	for n := skipped; n < e.last; n++ {
		records = append(records, e.ring[n%keptEvents])
	}
	if e.added == nil {
		e.added = make(chan struct{})
	}
	return skipped, records, e.added
}

// Follow sends past and new events until ctx ends or send fails.
func (e *Events) Follow(ctx context.Context, after api.EventsAfter, send func(any) error) error {
	for {
		list, added := e.List(after)
		if list.Lost > 0 {
			lost := map[string]string{"events": strconv.FormatUint(list.Lost, 10)}
			if err := send(api.Event{Instance: e.instance, At: time.Now(), Kind: api.EventLost, What: "lost", Details: lost}); err != nil {
				return err
			}
		}
		for _, ev := range list.Events {
			if err := send(ev); err != nil {
				return err
			}
			after = api.EventsAfter{Instance: ev.Instance, Seq: ev.Seq}
		}
		select {
		case <-added:
		case <-ctx.Done():
			return nil
		}
	}
}
