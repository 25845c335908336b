package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/ipam"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/netns"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/system/hostdns"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Allocator decides all that the first record of an endpoint has, such as its addresses.
type Allocator struct{ *Engine }

// setDefaults sets missing settings of a request.
func (e Allocator) setDefaults(req *api.CreateRequest) {
	req.Mode = cmp.Or(req.Mode, endpoint.Multikernel)
	req.IPMasq = req.IPMasq && req.Mode.IsPod() // children always have NAT
	hostAccess := e.cfg.HostAccess
	if req.Mode.IsPod() { // the configured default is for children
		hostAccess = endpoint.Allow
	}
	req.HostAccess = cmp.Or(req.HostAccess, hostAccess, endpoint.Deny)
	req.PodAccess = cmp.Or(req.PodAccess, e.cfg.PodAccess, endpoint.Deny)
	if req.Mode.IsPod() && req.DNS.IsZero() { // newRecord chooses for a child
		req.DNS = e.cfg.Resolver
	}
}

// copyRequest begins a record with the settings of a valid request. Only the record outlives the ADD: CHECK, repair
// and DEL see nothing else.
func copyRequest(req api.CreateRequest) endpoint.Endpoint {
	return endpoint.Endpoint{
		Attachment: req.Attachment,
		RequestID:  req.RequestID,
		Mode:       req.Mode,
		MTUBytes:   req.MTUBytes,
		DNS:        req.DNS,
		HostAccess: req.HostAccess,
		PodAccess:  req.PodAccess,
		Publishes:  req.Publishes,
		NoDNAT:     req.NoDNAT,
		Bandwidth:  req.Bandwidth,
		Pod:        req.Pod,
		IPMasq:     req.IPMasq,
		TAP:        req.TAP,
		Guest:      req.Guest,
		NoDHCP:     req.NoDHCP,
	}
}

// newRecord decides everything about a new endpoint except its addresses.
func (e Allocator) newRecord(
	req api.CreateRequest, ns *netns.Namespace, gen endpoint.Generation, free links.FreeNames,
) (endpoint.Endpoint, error) {
	uplink, err := e.host.ConfirmedUplink()
	if err != nil {
		return endpoint.Endpoint{}, err
	}
	_, mtu, offline := e.host.ForNewEndpoint()
	if req.Mode.HasShim() && offline != nil {
		return endpoint.Endpoint{}, offline
	}
	if req.Mode.IsChild() {
		if err := e.host.Usable(e.cfg.ChildPool, e.cfg.TransitPool); err != nil {
			return endpoint.Endpoint{}, err
		}
	}
	ep := copyRequest(req)
	ep.Generation = gen
	ep.State = endpoint.Allocating
	ep.Namespace = ns.ID()
	ep.HostLink = gen.HostLink()
	ep.Chain = gen.Chain()
	ep.Firewall = e.firewall.Flavour()
	ep.PeerLink = free.PeerLink
	ep.RouteTable = free.RouteTable
	ep.MainDefault = free.MainDefault
	ep.MTUBytes = cmp.Or(ep.MTUBytes, mtu)
	ep.Egress = uplink.Name
	ep.EgressAddr = uplink.Addr
	if req.Mode.IsChild() {
		ep.DNS, ep.BaseDNS = e.childDNS(req)
	}
	if req.Policy == "" {
		if err := config.CheckListsOf(req.Network); err != nil {
			return ep, api.Errorf(api.InvalidArgument, "%v", err)
		}
	}
	ep, err = e.policy.WithFirstList(ep, req)
	if err != nil {
		return ep, err
	}
	if req.Mode.IsPod() {
		return e.newPodRecord(ep, req, free)
	}
	if req.Mode.HasNIC() {
		return e.newGuestRecord(ep, req)
	}
	return ep, nil
}

// allocate takes an address and records the endpoint as ALLOCATING. It skips addresses
// that the host already has a route for, because something else uses them.
func (e Allocator) allocate(
	ctx context.Context, ep endpoint.Endpoint, req api.CreateRequest, free links.FreeNames,
) (endpoint.Endpoint, error) {
	address := e.childAddress
	if ep.Mode.IsPod() {
		address = e.podAddress
	}
	prefer, err := e.claims.Preference(ctx, ep.Pod)
	if err != nil {
		return ep, err
	}
	fixed := req.Address.IsValid() || req.Address6.IsValid() || req.Lease != "" || req.IPAM != nil
	for tried := map[netip.Addr]bool{}; ; {
		ep, err := address(ep, req, prefer)
		if err != nil {
			return ep, err
		}
		recorded, err := e.writeFirstRecord(ctx, ep, req, free)
		if err == nil {
			e.addresses.Confirm(ep.Address)
			return recorded, nil
		}
		e.addresses.Cancel(ep.Address)
		switch {
		case !errors.Is(err, links.ErrForeign):
			return ep, err
		case fixed, tried[ep.Address], ctx.Err() != nil:
			return ep, api.Errorf(api.FailedPrecondition, "%v (remove the route, or configure another pool)", err)
		}
		tried[ep.Address] = true
		prefer.First = nil
	}
}

// childAddress sets the addresses of a child.
func (e Allocator) childAddress(
	ep endpoint.Endpoint, req api.CreateRequest, prefer ipam.Preference,
) (endpoint.Endpoint, error) {
	addr, err := e.addresses.TakePreferred(ipam.Children, req.Address, ep.Generation, prefer)
	if err != nil {
		return ep, err
	}
	slot, err := e.cfg.Pools().SlotOf(addr)
	a := e.cfg.Pools().At(slot)
	ep.Slot = slot
	ep.Subnet = a.Subnet
	ep.Gateway = a.Gateway
	ep.Address = a.Child
	ep.TransitHost = a.TransitHost
	ep.TransitPeer = a.TransitPeer
	return ep, err
}

// writeFirstRecord completes the addresses, and records the endpoint as ALLOCATING if nothing else uses them.
func (e Allocator) writeFirstRecord(
	ctx context.Context, ep endpoint.Endpoint, req api.CreateRequest, free links.FreeNames,
) (endpoint.Endpoint, error) {
	ep, err := e.addIPv6(ctx, ep, req, free)
	if err != nil {
		return ep, err
	}
	if err := e.claims.Acquire(ctx, ep); err != nil {
		return ep, err
	}
	if err := e.links.Conflict(ep, e.host.Ranges()); err != nil {
		return ep, err
	}
	if ep.Mode.IsChild() && req.List != "" && lists.IsJob(ep) {
		ep, err = e.policy.WithFirstList(ep, req) // once more, because the rules for its ports have the gateway
		if err != nil {
			return ep, err
		}
	}
	ep.CreatedSinceBoot = e.now().SinceBoot
	if ep.Mode.Wiring() == endpoint.ByDevice {
		return e.beginBorrower(ep)
	}
	return e.store.Begin(ep)
}

// newGuestRecord sets the fields of a child with a NIC.
func (e Allocator) newGuestRecord(ep endpoint.Endpoint, req api.CreateRequest) (endpoint.Endpoint, error) {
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

// childDNS returns DNS and BaseDNS for the record of a new child.
func (e Allocator) childDNS(req api.CreateRequest) (dns endpoint.DNS, base *endpoint.DNS) {
	dualStack := e.cfg.ChildPool6.IsValid() && (!req.Guest.IsClone() || req.Guest.Address6.IsValid())
	dns = hostdns.ForChild(req.DNS, e.cfg.Resolver, dualStack, os.DirFS("/"))
	if len(hostdns.Usable(req.DNS.Nameservers, dualStack)) > 0 {
		return dns, nil
	}
	base = &endpoint.DNS{Domain: req.DNS.Domain, Search: req.DNS.Search, Options: req.DNS.Options}
	if req.Mode.HasNIC() {
		base.Nameservers = dns.Nameservers
	}
	return dns, base
}
