package links

import (
	"context"
	"encoding/binary"
	"errors"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
)

// A borrowed device has an alternative name with its endpoint's generation. Only that name finds it,
// also after a rename, and without the endpoint's record. The alias would not do: it may be the
// administrator's, and mknetd deletes links that have its own.

const lentPrefix = "mknet-"

func lentName(gen endpoint.Generation) string { return lentPrefix + gen.String() }

// borrowers returns the generations in a link's alternative names.
func borrowers(l netlink.Link) (all []endpoint.Generation) {
	for _, name := range l.Attrs().AltNames {
		digits, ours := strings.CutPrefix(name, lentPrefix)
		if gen, err := endpoint.ParseGeneration(digits); ours && err == nil {
			all = append(all, gen)
		}
	}
	return all
}

// removeBorrowed closes the device first, because without the name a second try may not find it.
func removeBorrowed(_ context.Context, o *Object, s nsHandle) error {
	o.host.lent.Delete(o.ep.Generation)
	l, err := s.find(o.Value)
	if l == nil {
		return err
	}
	if err := o.giveBack(s, l); err != nil {
		return err
	}
	return unless(unix.ENODEV, s.route.LinkDelAltName(l, o.Value))
}

// opened checks if a report is about a lost filter of a borrowed device, and returns the endpoints
// with that index. An endpoint keeps its index if its device leaves the host, so two can match.
func (h *Host) opened(kind uint16, data []byte) (all []endpoint.Generation) {
	if kind == unix.RTM_DELQDISC || kind == unix.RTM_DELTFILTER {
		for gen, index := range h.lent.Range {
			if index == int(binary.NativeEndian.Uint32(data[4:])) { // struct tcmsg
				all = append(all, gen.(endpoint.Generation))
			}
		}
	}
	return all
}

func borrower(gen endpoint.Generation) endpoint.Endpoint {
	return endpoint.Endpoint{Generation: gen, Mode: endpoint.Netdev}
}

// IsHostLink is false for a namespace, a borrowed device, and the veth that stands in for one.
func (o Owned) IsHostLink() bool {
	return o.Kind == KindVeth && o.Name != borrower(o.Generation).ChildLink()
}

// Borrowers returns the generations with which a device is marked. Their endpoints may be gone.
func (h *Host) Borrowers(d endpoint.Device) ([]endpoint.Generation, error) {
	l, _, err := h.brief().describeLink(linkRequest(d.Index))
	if l == nil {
		return nil, err
	}
	return borrowers(l), nil
}

// Lent returns the devices that have our alternative names, by those names' generations.
func (h *Host) Lent() (map[endpoint.Generation]endpoint.Device, error) {
	all, err := h.foreignLinks()
	devices := map[endpoint.Generation]endpoint.Device{}
	for index, l := range all {
		for _, gen := range borrowers(l) {
			devices[gen] = endpoint.Device{Name: l.Attrs().Name, Index: index}
		}
	}
	return devices, err
}

// GiveBack does for an endpoint's device what its DEL would do. The name may be old, so a device
// that ADD would refuse only loses that. outcome says which; it is empty without a device.
func (h *Host) GiveBack(ctx context.Context, gen endpoint.Generation) (outcome string, err error) {
	l, err := h.brief().find(lentName(gen))
	if l == nil {
		return "", err
	}
	switch err := h.unused(l); {
	case errors.As(err, new(refusal)):
		return "left open: " + err.Error(), unless(unix.ENODEV, h.route.LinkDelAltName(l, lentName(gen)))
	case err != nil:
		return "", err
	}
	device := Step{Kind: borrowedKind, Where: inHost, Value: lentName(gen)}
	return "closed", h.objects(borrower(gen), nil, []Step{device})[0].Remove(ctx)
}
