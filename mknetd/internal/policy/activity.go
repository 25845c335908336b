package policy

import (
	"context"
	"errors"
	"io/fs"
	"net/netip"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/datapath/learned"
	"mknet/mknetd/internal/quote"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Traffic returns the totals of an endpoint, or nil if the data path does not count for it.
func (m *Manager) Traffic(address netip.Addr) (*api.Traffic, error) {
	dp := m.Datapath()
	if dp == nil || !address.IsValid() {
		return nil, nil
	}
	counts, err := dp.Counters(address)
	if errors.Is(err, datapath.ErrNoEndpoint) {
		return nil, nil
	}
	var sum api.Traffic
	for i, c := range counts {
		switch outcome := datapath.Outcome(i); {
		case outcome.Dropped():
			sum.Drops += c.Packets
		case outcome == datapath.Delivered:
			sum.ReceivedPackets = c.Packets
			sum.ReceivedBytes = c.Bytes
		case outcome != datapath.ARP:
			sum.SentPackets += c.Packets
			sum.SentBytes += c.Bytes
		}
	}
	return &sum, err
}

// FlowCounts has an entry for each recorded endpoint.
func (m *Manager) FlowCounts() map[endpoint.Generation]*api.FlowCounts {
	if log := m.ebpf.flows.Load(); log != nil {
		return log.Counts()
	}
	return nil
}

// Opened lists the addresses that domain names have opened for these endpoints.
func (m *Manager) Opened(_ context.Context, of []endpoint.Endpoint) (list api.OpenedList, err error) {
	opened, err := learned.Open(datapath.MapsDir(m.cfg.PinDir()))
	if errors.Is(err, fs.ErrNotExist) { // no rule has had a name
		return list, nil
	} else if err != nil {
		return list, err
	}
	defer opened.Close()
	generations := map[uint64]endpoint.Generation{}
	for _, ep := range of {
		generations[datapath.Identity(ep.Generation)] = ep.Generation
	}
	found, err := opened.List(func(id uint64) bool { return !generations[id].IsZero() })
	for _, a := range found {
		list.Addresses = append(list.Addresses, api.Opened{
			Generation: generations[a.Endpoint],
			Name:       quote.Domain(a.Name),
			Address:    a.Address,
			Private:    a.Private,
			ExpiresAt:  a.Expires,
		})
	}
	return list, err
}
