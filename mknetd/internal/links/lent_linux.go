package links

import (
	"github.com/vishvananda/netlink"

	"mknet/spec/endpoint"
)

// This file finds the devices of mode netdev without the endpoint's record.

func borrower(gen endpoint.Generation) endpoint.Endpoint {
	return endpoint.Endpoint{Generation: gen, Mode: endpoint.Netdev}
}

// IsHostLink is false for a namespace, and for the veth that stands in for a borrowed device.
func (o Owned) IsHostLink() bool {
	return o.Kind == KindVeth && o.Name != borrower(o.Generation).ChildLink()
}

// Lent returns the device whose filter relays frames to this endpoint, or the zero Device.
func (h *Host) Lent(gen endpoint.Generation) (endpoint.Device, error) {
	all, err := h.links()
	if err != nil {
		return endpoint.Device{}, err
	}
	filter := Object{Step: Step{Value: relay}, ep: new(borrower(gen))}
	for _, l := range all {
		if _, ours := markOf(l); ours {
			continue
		}
		first, err := nsHandle{route: h.route}.firstFilter(l, netlink.HANDLE_MIN_INGRESS)
		if err != nil {
			return endpoint.Device{}, err
		}
		if f, ok := first.(*netlink.BpfFilter); ok && f.Name == filter.filterName() {
			return endpoint.Device{Name: l.Attrs().Name, Index: l.Attrs().Index}, nil
		}
	}
	return endpoint.Device{}, nil
}

// giveBackLent does for an endpoint's device what its DEL would do.
func (h *Host) giveBackLent(gen endpoint.Generation) (err error) {
	ep := borrower(gen)
	if ep.Device, err = h.Lent(gen); ep.Device.Name == "" {
		return err
	}
	return h.objects(ep, nil, []Step{{Kind: KindBorrowed, Where: inHost, Link: ep.Device.Name}})[0].giveBack(nsHandle{route: h.route})
}
