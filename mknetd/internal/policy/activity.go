package policy

import (
	"errors"
	"net/netip"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/spec/api"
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
