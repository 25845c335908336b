package host

import (
	"context"

	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/kernel/conntrack"
	"mknet/spec/endpoint"
)

func (k *Shared) openSightings() {
	var err error
	if k.sightings, err = conntrack.OpenSightings(); err != nil {
		k.log.Info("each ADD searches all of conntrack on this kernel", "err", err)
	}
}

// OldFlows returns the step that deletes the conntrack entries of an endpoint's addresses.
func (k *Shared) OldFlows(ep endpoint.Endpoint) kernel.Object {
	flush := func(ctx context.Context) error { return conntrack.Flush(ctx, ep.Addresses()...) }
	return kernel.Object{
		Kind: "conntrack", Name: ep.Address.String(), Where: endpoint.InHost, Ensure: flush, Check: kernel.NoFaults, Remove: flush,
		Create: func(ctx context.Context) error { return k.sightings.Flush(ctx, ep.Addresses()...) },
	}
}
