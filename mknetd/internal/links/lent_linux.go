package links

import (
	"context"
	"slices"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
)

// A borrowed device has an alternative name with its endpoint's generation. That name finds it
// after a rename, and without the endpoint's record. The alias would not do: it may be the
// administrator's, and mknetd deletes links that have its own.

func lentName(gen endpoint.Generation) string { return "mknet-" + gen.String() }

func ensureAltName(o *Object, s nsHandle, l netlink.Link) error {
	if slices.Contains(l.Attrs().AltNames, o.Value) {
		return nil
	}
	clear(o.found)
	return s.route.LinkAddAltName(l, o.Value)
}

func checkAltName(o *Object, _ nsHandle, l netlink.Link) ([]string, error) {
	if slices.Contains(l.Attrs().AltNames, o.Value) {
		return nil, nil
	}
	return []string{"lacks the alternative name " + o.Value}, nil
}

// removeAltName closes the device first, because without the name a second try may not find it.
func removeAltName(_ context.Context, o *Object, s nsHandle) error {
	l, err := s.find(o.Value)
	if l == nil {
		return err
	}
	if err := o.giveBack(s, l); err != nil {
		return err
	}
	return unless(unix.ENODEV, s.route.LinkDelAltName(l, o.Value))
}

func borrower(gen endpoint.Generation) endpoint.Endpoint {
	return endpoint.Endpoint{Generation: gen, Mode: endpoint.Netdev}
}

// IsHostLink is false for a namespace, and for the veth that stands in for a borrowed device.
func (o Owned) IsHostLink() bool {
	return o.Kind == KindVeth && o.Name != borrower(o.Generation).ChildLink()
}

// Lent returns the device that this endpoint has borrowed, or the zero Device.
func (h *Host) Lent(gen endpoint.Generation) (endpoint.Device, error) {
	l, err := h.brief().find(lentName(gen))
	if l == nil {
		return endpoint.Device{}, err
	}
	return endpoint.Device{Name: l.Attrs().Name, Index: l.Attrs().Index}, nil
}

// giveBackLent does for an endpoint's device what its DEL would do.
func (h *Host) giveBackLent(ctx context.Context, gen endpoint.Generation) error {
	return h.objects(borrower(gen), nil, []Step{{Kind: KindAltName, Where: inHost, Value: lentName(gen)}})[0].Remove(ctx)
}
