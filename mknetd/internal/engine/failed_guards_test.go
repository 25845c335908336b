package engine

import (
	"context"
	"slices"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func TestFailedRepairLeavesTheLinkDown(t *testing.T) {
	setBroken := flakyIptables(t)
	h := newSteppedHost(t, netlab.IPv4)
	ep := h.add(t, endpoint.Multikernel)
	h.afterStep = func(endpoint.Endpoint, string) {}
	netlab.Run(t, "ip", "link", "set", ep.HostLink, "down")
	netlab.Must(t, h.e.firewall.Remove(t.Context(), ep.Generation))
	netlab.Must(t, h.e.reconcile(t.Context(), sharedObjects))
	setBroken(true)
	defer setBroken(false)
	mustFail(t, "the repair", h.e.reconcile(t.Context(), ep.Generation))
	h.wantGuardedIfUp(t, ep, "a failed repair")
}

func TestFailedDelKeepsTheGuardsOfItsLink(t *testing.T) {
	h := newSteppedHost(t, netlab.IPv4)
	ep := h.add(t, endpoint.Veth)
	h.afterStep = func(endpoint.Endpoint, string) {}
	all := h.e.objects(ep, nil)
	for i, o := range all {
		if o.Device || o.Kind == "link" {
			all[i].Remove = func(context.Context) error { return errFake }
		}
	}
	mustFail(t, "the removal", h.e.removeAll(t.Context(), ep, all))
	h.wantGuardedIfUp(t, ep, "a failed deletion of the link")
}

func TestOrphanLosesItsLinkBeforeItsChain(t *testing.T) {
	e := kernelEngine(t, func(_, _ string) {})
	addChild(t, e, netlab.New(t), "eth0")
	all, err := e.janitor.orphans(t.Context(), nil)
	netlab.Must(t, err)
	if slices.IndexFunc(all, func(o orphan) bool { return o.kind == kindRules }) < 1 {
		t.Error("the chain goes before the link")
	}
}
