package engine

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"

	"mknet/internal/offline"
	"mknet/internal/watch"
	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/netns"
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

// LastHop says whether a shim or a guest takes the packets of an endpoint.
func (v View) LastHop(ctx context.Context, ep endpoint.Endpoint) (api.TraceStation, error) {
	if ep.Mode.HasNIC() {
		return v.nic(ctx, ep)
	}
	s := api.TraceStation{Outcome: api.Dropped, Object: "mk-shim", Inspect: "mknetd endpoints " + ep.Generation.Short()}
	v.reports.notify(ep.Generation, watch.Asked)
	reported := v.reports.offline(ep)
	switch {
	case ep.Binding == nil:
		s.Why = "no child is bound to the endpoint"
	case ep.Binding.Carrier() == nil:
		s.Why = "no mk-shim has attached for sandbox " + ep.Binding.Sandbox.String()
	case offline.ShimHasEnded(reported.Cause):
		s.Why = whyOffline(reported)
	case liveShim(ep) == nil:
		s.Why = processName(*ep.Binding.Carrier()) + " has ended: the runtime must start another one"
	case v.liveness.activeCarrier(ctx, ep) == nil:
		s.Why = "the shim in " + processName(*ep.Binding.Carrier()) + " has ended: the runtime must start another one"
	case reported.Cause != "":
		s.Why = whyOffline(reported)
	case ep.Binding.Runtime != nil && ep.Binding.Runtime.State != endpoint.RuntimeReady:
		s.Why = processName(*ep.Binding.Carrier()) + " reports that the child's network is " + ep.Binding.Runtime.State
	default:
		s.Outcome = api.Passes
		s.Why = processName(*ep.Binding.Carrier()) + " runs; this command shows whether the child is connected to it"
	}
	return s, nil
}

// offlineCauses describes the causes that this release knows.
var offlineCauses = map[string]string{
	offline.Unreached: "the child's mk-agent does not answer",
	offline.Stopped:   "the child's mk-agent was stopped",
	offline.Link:      "the child's mk-agent cannot configure its link",
	offline.Rebooted:  "the child has rebooted, and needs a new token and generation",
	offline.Exited:    "the child's command has exited",
	offline.Failed:    "the shim has ended with an error",
}

func whyOffline(o api.Offline) string {
	why := cmp.Or(offlineCauses[o.Cause], "the child is offline ("+o.Cause+")")
	if o.Text != "" {
		why += ": " + o.Text
	}
	return why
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
