package links

import (
	"context"
	"slices"

	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
	"mknet/spec/endpoint"
)

// SourceRouting returns the routes and rules of a pod's own table. The record must have a RouteTable.
func (h *Host) SourceRouting(ep endpoint.Endpoint, ns *netns.Namespace) []*Object {
	return h.objects(ep, ns, slices.DeleteFunc(PlanFor(ep).Live, func(s Step) bool { return s.Table != ep.RouteTable }))
}

// RemoveMainDefault deletes the route of MainDefault. A route of the pod's owner stays.
func (h *Host) RemoveMainDefault(
	ctx context.Context, ep endpoint.Endpoint, f endpoint.Family, ns *netns.Namespace,
) error {
	o := h.MainDefault(ep, f, ns)
	return o.run(ctx, func(s nsHandle) error {
		return unless(unix.ESRCH, s.route.RouteDel(o.message(nil))) // the gateway and our protocol identify it
	})
}
