package engine

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"

	"mknet/internal/link/watch"
	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/names/targets"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// View shows package trace the endpoints, their rules, and the last hop to a child. It locks no endpoint.
type View struct {
	store    recordReader
	reports  *ShimReports
	liveness *liveness
	links    interface {
		HasCarrier(endpoint.Endpoint, *netns.Namespace) (bool, error)
	}
	policy interface {
		Datapath() *datapath.Datapath
		Enforcer() *enforcer.Enforcer
		LookUpSite(host string) (targets.Site, error)
	}
}

func (v View) Endpoints() []endpoint.Endpoint { return v.store.List() }

func (v View) Datapath() *datapath.Datapath { return v.policy.Datapath() }

func (v View) Rule(a netip.Addr, d policy.Direction, tier policy.Tier, place int) (policy.Rule, bool) {
	return v.policy.Enforcer().Rule(a, d, tier, place)
}

func (v View) Documents(a netip.Addr, tier policy.Tier) []policy.Key {
	return v.policy.Enforcer().Documents(a, tier)
}

func (v View) UsesResolver(a netip.Addr) bool { return v.policy.Enforcer().UsesResolver(a) }

// LookUpSite asks the resolver about the target of a request to the company's proxy.
func (v View) LookUpSite(host string) (targets.Site, error) { return v.policy.LookUpSite(host) }

// LastHop says whether a shim or a guest takes the packets of an endpoint.
func (v View) LastHop(ctx context.Context, ep endpoint.Endpoint) (api.TraceStation, error) {
	if ep.Mode.HasNIC() {
		return v.nic(ctx, ep)
	}
	s := api.TraceStation{Outcome: api.Dropped, Object: "mk-shim", Inspect: "mknetd endpoints " + ep.Generation.Short()}
	v.reports.notify(ep.Generation, watch.Asked)
	if ep.Binding == nil {
		s.Why = "no child is bound to the endpoint"
		if ep.Parked {
			s.Why += ": the runtime has parked the child"
		}
		return s, nil
	}
	link := v.linkOf(ctx, ep)
	s.Why = link.why
	if link.state == linkUp {
		s.Outcome = api.Passes
		s.Why = processName(*ep.Binding.Carrier()) + " runs; this command shows whether the child is connected to it"
	}
	return s, nil
}

func (v View) nic(ctx context.Context, ep endpoint.Endpoint) (api.TraceStation, error) {
	s := api.TraceStation{
		Outcome: api.Dropped,
		Object:  "NIC " + cmp.Or(ep.Device.Name, ep.TAP.Name),
		Why:     "no carrier: no guest uses the device",
		Inspect: "mknetd endpoints " + ep.Generation.Short(),
	}
	ns, err := reopen(ctx, ep)
	if err != nil || ns == nil {
		s.Why = "its namespace " + ep.Namespace.Path + " is gone"
		return s, err
	}
	defer ns.Close()
	up, err := v.links.HasCarrier(ep, ns)
	if up {
		s.Outcome = api.Passes
		s.Why = fmt.Sprintf("a guest uses the device; it must have the address %s", ep.GuestView().Address)
	}
	return s, err
}
