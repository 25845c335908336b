package host

import (
	"context"

	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/spec/endpoint"
)

func (s *Shared) openSightings() {
	var err error
	s.sightings, err = conntrack.OpenSightings()
	if err != nil {
		s.log.Info("each ADD searches all of conntrack on this kernel", "err", err)
	}
}

// OldFlows returns the step that deletes the conntrack entries of an endpoint's addresses.
func (s *Shared) OldFlows(ep endpoint.Endpoint) kernel.Object {
	flush := func(ctx context.Context) error { return conntrack.Flush(ctx, ep.Addresses()...) }
	return kernel.Object{
		Kind:   "conntrack",
		Name:   ep.Address.String(),
		Where:  endpoint.InHost,
		Ensure: flush,
		Check:  kernel.NoFaults,
		Remove: flush,
		Create: func(ctx context.Context) error { return s.sightings.Flush(ctx, ep.Addresses()...) },
	}
}
