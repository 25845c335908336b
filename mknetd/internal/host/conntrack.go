package host

import (
	"context"

	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/mknetd/internal/records"
	"mknet/spec/endpoint"
)

func (s *Shared) openSightings() {
	var err error
	s.sightings, err = conntrack.OpenSightings()
	if err != nil {
		s.log.Info("each ADD searches all of conntrack, which is normal before Linux 6.4", "cause", err)
	}
}

// WatchFlows prepares the removal of OldFlows, so that the addresses' next ADD needs no search. Call it
// before the endpoint's links go, because their deletion drains the network stack.
func (s *Shared) WatchFlows(ep endpoint.Endpoint) { s.sightings.Watch(ep.Addresses()...) }

// OldFlows returns the step that deletes the conntrack entries of an endpoint's addresses.
func (s *Shared) OldFlows(ep endpoint.Endpoint) kernel.Object {
	return kernel.Object{
		Kind:   "conntrack",
		Name:   ep.Address.String(),
		Where:  endpoint.InHost,
		Ensure: func(ctx context.Context) error { return conntrack.Flush(ctx, ep.Addresses()...) },
		Check:  kernel.NoFaults,
		Remove: func(ctx context.Context) error {
			return s.sightings.FlushWatched(ctx, s.links.Drained(), ep.Addresses()...)
		},
		Create: func(ctx context.Context) error {
			walked, err := s.sightings.Flush(ctx, ep.Addresses()...)
			if walked {
				s.log.Debug("ADD searched all of conntrack", "generation", ep.Generation, "name", records.Name(ep))
			}
			return err
		},
	}
}
