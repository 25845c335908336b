package usage

import (
	"context"

	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// ReadCheaply is Read for a caller that reads all endpoints. It leaves the devices of an idle endpoint alone, because
// they take most of the time.
func (m *Meter) ReadCheaply(ctx context.Context, ep endpoint.Endpoint) (api.Traffic, error) {
	if traffic, idle := m.ofIdle(ep); idle {
		return traffic, nil
	}
	return m.Read(ctx, ep)
}

// ofIdle returns the totals of the ledger if a new sample could not change them.
func (m *Meter) ofIdle(ep endpoint.Endpoint) (_ api.Traffic, idle bool) {
	if ep.State != endpoint.Ready || ep.Bandwidth != nil {
		return api.Traffic{}, false
	}
	m.ledgers[ep.Generation[0]].Lock()
	defer m.ledgers[ep.Generation[0]].Unlock()
	maps, l, err := m.ledgerLocked(ep.Generation)
	if err != nil || l.At == 0 {
		return api.Traffic{}, false
	}
	metered, err := maps.Read(ep.Address)
	s := sample{metered: metered}
	m.readShim(ep, &s)
	return l.traffic(), err == nil && l.staysAt(ep, s)
}

// staysAt reports whether the devices have counted each offered packet, and the other counters add nothing.
// The sample needs no counters of devices.
func (l *ledger) staysAt(ep endpoint.Endpoint, s sample) bool {
	if s.metered.Offered != l.Offered || l.Taken.Packets+l.TakenDrops+l.IngressDrops.Sum < l.Offered.Packets {
		return false
	}
	s.at = l.At
	s.device = links.Delivered{Index: int(l.Device)}
	s.ingressDrops = l.IngressDrops.Last
	s.egressDrops = l.EgressDrops.Last
	next := *l
	next.advance(ep, s)
	return next.traffic() == l.traffic()
}
