package policy

import (
	"slices"
	"time"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/spec/endpoint"
)

// BeyondQueryRate returns the endpoints that have lost a DNS query to names.rate within this time, and that rate.
func (m *Manager) BeyondQueryRate(within time.Duration) (limited []endpoint.Endpoint, perSecond int) {
	addresses, _ := datapath.QueriesDropped(m.cfg.PinDir(), within) // without the map, nothing drops queries
	if len(addresses) > 0 {
		limited = m.store.Select(func(ep *endpoint.Endpoint) bool { return slices.Contains(addresses, ep.Address) })
	}
	return limited, m.cfg.Names.Rate
}
