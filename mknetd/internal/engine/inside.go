package engine

import (
	"context"
	"log/slog"

	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/kernel/netns"
	"mknet/spec/endpoint"
)

// reconciledObjects lists the objects that mknetd checks and repairs after ADD. The inside of a pod's
// namespace belongs to its owner. A child's namespace is a part of the host's side.
func (e *Engine) reconciledObjects(ep endpoint.Endpoint, ns *netns.Namespace) []kernel.Object {
	if ep.Mode.IsPod() {
		ns = nil
	}
	return append(e.objects(ep, ns), e.bypasses(ep)...)
}

// followPodLocked adapts the host's side if the owner of a pod has changed its MAC address.
// wired is true for a pod with a veth pair: its namespace exists, so mknetd need not open it.
func (e *Engine) followPodLocked(
	ctx context.Context, ep endpoint.Endpoint,
) (now endpoint.Endpoint, wired bool, err error) {
	if !ep.Mode.IsPod() {
		return ep, false, nil
	}
	mac, err := e.links.PodMAC(ep)
	if err != nil || mac.IsZero() || mac == ep.PodMAC() {
		return ep, !mac.IsZero(), err
	}
	now, err = e.store.Update(ep.Generation, func(ep *endpoint.Endpoint) { ep.MAC = mac })
	if err != nil {
		return ep, true, err
	}
	e.event("mac-changed", now, endpoint.Process{}, slog.String("mac", mac.String()))
	_, err = e.repair(ctx, now, nil, false)
	return now, true, err
}

// macSeen reconciles a pod that reports a new MAC address. The delay lets a runtime finish
// its wiring, and limits how often a pod can make mknetd write its record.
func (e *Engine) macSeen(gen endpoint.Generation, mac endpoint.MAC) {
	e.dhcp.Wake(gen) // the report may be that of a TAP's carrier
	if mac == gen.HostMAC() {
		return
	}
	if ep, err := e.store.Get(gen); err == nil && ep.Mode.IsPod() && mac != ep.PodMAC() {
		e.queue.AddAfter(gen, firstRetry)
	}
}

// checkPodInside checks the inside of a pod for CHECK.
func (e *Engine) checkPodInside(ctx context.Context, ep endpoint.Endpoint) ([]endpoint.Fault, error) {
	ns, err := e.reopen(ctx, ep)
	if err != nil {
		return nil, err
	}
	if ns == nil {
		return []endpoint.Fault{namespaceMissing(ep)}, nil
	}
	defer ns.Close()
	return checkAll(ctx, ofLinks(e.links.Promised(ep, ns)))
}
