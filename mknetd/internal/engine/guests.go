package engine

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/netns"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// newGuestRecord sets the fields of a child with a NIC.
func (e *Engine) newGuestRecord(ep endpoint.Endpoint, req api.CreateRequest) (endpoint.Endpoint, error) {
	ep.PeerLink = ep.IfName
	if ep.Mode.Wiring() == endpoint.ByDevice {
		device, mac, err := e.links.Borrowable(req.Device)
		if err != nil {
			return ep, api.Errorf(api.FailedPrecondition, "device %s: %v", req.Device, err)
		}
		ep.Device = device
		ep.MTUBytes = min(ep.MTUBytes, device.MTUBytes)
		ep.Guest = endpoint.Guest{MAC: cmp.Or(req.MAC, mac), GatewayMAC: mac} // both ends of mk_vnet have one address
		return ep, nil
	}
	if ep.TAP.Name == "" {
		ep.TAP.Name = fmt.Sprintf("tap%d", ep.RouteTable-links.RouteTableBase)
		if ep.TAP.Name == ep.IfName {
			ep.TAP.Name = "vm" + ep.TAP.Name
		}
	}
	ep.Guest.MAC = cmp.Or(ep.Guest.MAC, req.MAC, ep.Generation.PeerMAC())
	ep.Guest.GatewayMAC = cmp.Or(ep.Guest.GatewayMAC, ep.Generation.HostMAC())
	return ep, nil
}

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

// releaseNamespace closes the DHCP sockets in a namespace that mknetd cannot find any more, so
// that the kernel can delete it. It reports whether there were any.
func (e *Engine) releaseNamespace(ns endpoint.Namespace) (released bool) {
	for _, ep := range e.store.ByNamespace(ns) {
		hadSocket := e.dhcp.Remove(ep.Generation)
		if hadSocket {
			released = true
			e.queue.AddAfter(ep.Generation, time.Second)
		}
	}
	return released
}

// queueGuests queues the guests that cannot wait for their turn in the round. The kernel
// reports neither every XDP program of a borrowed device, nor the removal of a namespace that
// has a DHCP socket.
func (e *Engine) queueGuests(all []endpoint.Endpoint) {
	if e.cfg.AuditInterval == 0 {
		return
	}
	for _, gen := range e.dhcp.Displaced() {
		e.queue.Add(gen)
	}
	for _, ep := range all {
		if ep.State == endpoint.Ready && ep.Mode.Wiring() == endpoint.ByDevice {
			e.queue.Add(ep.Generation)
		}
	}
}
