package links

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/netns"
	"mknet/internal/linux/nldump"
	"mknet/spec/endpoint"
)

// MaxAttachments limits the attachments of a namespace, to keep their rules before the
// main table's.
const MaxAttachments = 1024

// Survey finds free names and numbers for a new attachment. Hold the namespace's lock
// until its objects are made. The error is ErrExists if the namespace has an interface
// ifName.
func (h *Host) Survey(ns *netns.Namespace, ifName string) (FreeNames, error) {
	fail := func(err error) (FreeNames, error) { return FreeNames{}, fmt.Errorf("namespace %s: %w", ns, err) }
	s := h.at(endpoint.InNamespace, ns)
	links, err := nldump.Retry(s.route.LinkList)
	if err != nil {
		return fail(fmt.Errorf("list links: %w", err))
	}
	names := map[string]bool{}
	for _, l := range links {
		a := l.Attrs()
		names[a.Name] = true
		for _, other := range a.AltNames {
			names[other] = true
		}
	}
	if names[ifName] {
		return fail(fmt.Errorf("%s: %w", ifName, ErrExists))
	}
	used, routed, err := s.tables()
	if err != nil {
		return fail(err)
	}
	for n := range MaxAttachments {
		peer, table := endpoint.PeerLink(n), uint32(RouteTableBase+n)
		if !names[peer] && !used[table] {
			return FreeNames{PeerLink: peer, RouteTable: table, MainDefault: !routed[endpoint.IPv4], MainDefault6: !routed[endpoint.IPv6]}, nil
		}
	}
	return fail(fmt.Errorf("has %d attachments already", MaxAttachments))
}

// tables returns the used table numbers and priorities. routed has the families in which the
// main table has a default route.
func (s nsHandle) tables() (used map[uint32]bool, routed map[endpoint.Family]bool, err error) {
	routes, err := s.table(unix.RT_TABLE_UNSPEC)
	if err != nil {
		return nil, nil, err
	}
	rules, err := s.rules()
	if err != nil {
		return nil, nil, err
	}
	used, routed = map[uint32]bool{}, map[endpoint.Family]bool{}
	for _, r := range routes {
		used[uint32(r.Table)] = true
		if to := ipnet.Prefix(r.Dst); r.Table == unix.RT_TABLE_MAIN && to.Bits() == 0 {
			routed[endpoint.FamilyOf(to.Addr())] = true
		}
	}
	for _, r := range rules {
		used[uint32(r.Table)], used[uint32(r.Priority)] = true, true
	}
	return used, routed, nil
}

// MainDefault returns the default route in the namespace's main table. The record must
// have MainDefault set, and ns must not be nil.
func (h *Host) MainDefault(ep endpoint.Endpoint, f endpoint.Family, ns *netns.Namespace) *Object {
	live := PlanFor(ep).Live
	i := slices.IndexFunc(live, func(s Step) bool {
		return s.Kind == routeKind && s.Prefix == f.Anywhere() && s.Table == 0
	})
	return h.objects(ep, ns, live[i:i+1])[0]
}

// Owned lists all host links and namespaces that mknet made, and its marks on borrowed
// devices, so that the caller finds those without a record.
func (h *Host) Owned() ([]Owned, error) {
	links, err := h.links()
	if err != nil {
		return nil, err
	}
	var found []Owned
	for _, l := range links {
		if g, ours := markOf(l); ours {
			found = append(found, Owned{Kind: KindVeth, Name: l.Attrs().Name, Generation: g})
		}
		for _, g := range borrowers(l) {
			found = append(found, Owned{Kind: KindAltName, Name: lentName(g), Generation: g})
		}
	}
	made, err := netns.Owned()
	if err != nil {
		return nil, err
	}
	for _, g := range made {
		found = append(found, Owned{Kind: KindNetns, Name: g.String(), Generation: g})
	}
	return found, nil
}

// KindNetns is the kind of a namespace in Owned.
const KindNetns = "netns"

// RemoveOwned deletes an object from Owned, if it exists and still has the
// same owner.
func (h *Host) RemoveOwned(ctx context.Context, o Owned) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	switch o.Kind {
	case KindNetns:
		return netns.Remove(o.Generation)
	case KindAltName:
		_, err := h.GiveBack(ctx, o.Generation)
		return err
	}
	s := nsHandle{route: h.route}
	l, err := s.link(o.Name)
	if err != nil || l == nil {
		return err
	}
	if g, ours := markOf(l); !ours || g != o.Generation {
		return nil
	}
	if err := h.route.LinkDel(l); err != nil && !errors.Is(err, unix.ENODEV) {
		return fmt.Errorf("delete %s %s: %w", o.Kind, o.Name, err)
	}
	return nil
}

// LinkGone returns true if the endpoint's host veth is certainly gone. The kernel
// deletes it together with the pod's namespace. A newer endpoint may have a link with
// the same name.
func (h *Host) LinkGone(ep endpoint.Endpoint) bool {
	l, err := nsHandle{route: h.route}.link(ep.HostLink)
	if err != nil || l == nil {
		return err == nil
	}
	g, ours := markOf(l)
	return ours && g != ep.Generation
}

// LinkTaken returns ErrForeign if another link has the name of the endpoint's host
// veth. Call it before you make the endpoint's objects.
func (h *Host) LinkTaken(ep endpoint.Endpoint) error {
	l, err := h.brief().find(ep.HostLink)
	if err != nil || l == nil {
		return err
	}
	return foreignLink(l)
}
