package engine

import (
	"context"

	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/kernel"
	"mknet/spec/endpoint"
)

// dhcpSocket returns the object that replies to the guest's DHCP requests.
func (e *Engine) dhcpSocket(ep endpoint.Endpoint, ns *netns.Namespace) []kernel.Object {
	if !ep.Mode.HasNIC() || ep.NoDHCP {
		return nil
	}
	const kind = "dhcp"
	ensure := func(ctx context.Context) error {
		if ns == nil {
			return nil
		}
		return e.dhcp.Ensure(ctx, ep, ns)
	}
	// No socket outlives mknetd. So a missing one is a fault only if it cannot be opened.
	check := func(ctx context.Context) ([]endpoint.Fault, error) {
		if err := ensure(ctx); err != nil {
			return []endpoint.Fault{{
				Kind:    kind,
				Object:  ep.ChildLink(),
				Where:   endpoint.InNamespace,
				Reason:  endpoint.Missing,
				Problem: err.Error(),
			}}, nil
		}
		return nil, nil
	}
	return []kernel.Object{{
		Kind:   kind,
		Name:   ep.ChildLink(),
		Where:  endpoint.InNamespace,
		Ensure: ensure,
		Check:  check,
		Remove: func(context.Context) error {
			e.dhcp.Remove(ep.Generation)
			return nil
		},
	}}
}
