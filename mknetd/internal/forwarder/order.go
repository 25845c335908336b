package forwarder

import (
	"net/netip"
	"slices"
	"time"
)

// restTime is how long a silent server is asked last. It must end: the first server is often
// the only one that knows a site's own names, and one slow lookup makes it look silent.
const restTime = 10 * time.Second

// order is the order in which the servers get a query.
type order struct {
	configured, changed []netip.AddrPort
	until               time.Time // of changed
}

func (o *order) at(now time.Time) []netip.AddrPort {
	if now.Before(o.until) {
		return o.changed
	}
	return o.configured
}

// SetServers replaces the servers, of which there must be one. A zone is a link's index.
func (f *Forwarder) SetServers(servers []netip.AddrPort) { f.order.Store(&order{configured: servers}) }

// reorder spares later queries the wait for those servers that were asked before the one that
// has answered, and have said nothing.
func (f *Forwarder) reorder(server netip.AddrPort, q *query, now time.Time) {
	before := q.servers[:slices.Index(q.servers, server)]
	silent := func(s netip.AddrPort) bool { return slices.Contains(before, s) && !slices.Contains(q.failedAt, s) }
	if !slices.ContainsFunc(before, silent) {
		return
	}
	old := f.order.Load()
	var first, last []netip.AddrPort
	for _, s := range old.at(now) {
		if silent(s) {
			last = append(last, s)
		} else {
			first = append(first, s)
		}
	}
	f.order.CompareAndSwap(old, &order{old.configured, append(first, last...), now.Add(restTime)})
}
