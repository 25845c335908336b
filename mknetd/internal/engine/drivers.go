package engine

import (
	"context"
	"errors"
	"slices"

	"mknet/internal/linux/netns"
	"mknet/internal/linux/procsys"
	"mknet/mknetd/internal/kernel"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/policy"
	"mknet/mknetd/internal/policy/enforcer"
	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/records/published"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// This file has the steps for package containers. Docker and podman make several endpoints in one namespace, and tell
// some facts only after their ADD.

// Amend gives a pod a list, and the Pod and HostAccess of want.
func (e *Engine) Amend(ctx context.Context, want endpoint.Endpoint, list lists.List) error {
	old, unlock, err := e.lockEndpoint(ctx, want.Generation)
	if err != nil {
		return err
	}
	defer unlock()
	if old.State != endpoint.Ready {
		return api.Errorf(api.FailedPrecondition, "endpoint %s: is %s", old.Attachment, old.State)
	}
	ep := old
	if old.Pod != want.Pod || old.HostAccess != want.HostAccess {
		ep, err = e.store.Update(ep.Generation, func(ep *endpoint.Endpoint) {
			ep.Pod = want.Pod
			ep.HostAccess = want.HostAccess
		})
		if err != nil {
			return err
		}
	}
	if old.HostAccess != want.HostAccess {
		if _, err := e.repair(ctx, ep, nil, false); err != nil {
			return err
		}
	}
	ep, change, err := e.policy.SetList(ep, policy.ListUpdate{
		List:       list,
		NewBase:    true,
		OnlyCloses: true,                // the driver has stored its source
		IfChanged:  old.Pod == want.Pod, // documents and flow records use the name
		Unchecked:  true,
	})
	if err != nil || len(change.Results) == 0 {
		return err
	}
	logEvent(e.log, "amended", ep, endpoint.Process{})
	return nil
}

// CreateOutside is Create for a runtime that moves a pod's link into the namespace itself, as dockerd does.
// The link waits on the host as links.WaitingName, and its policy holds already. Call FinishInside after the move.
func (e *Engine) CreateOutside(ctx context.Context, req api.CreateRequest) (endpoint.Endpoint, error) {
	ns, err := openNamespace(nil, req.NetnsPath)
	if err != nil {
		return endpoint.Endpoint{}, err
	}
	defer ns.Close()
	return e.createIn(ctx, req, ns, endpoint.NewGeneration(), endpoint.Process{}, e.objectsOutside)
}

func (e *Engine) objectsOutside(ep endpoint.Endpoint, ns *netns.Namespace) []kernel.Object {
	veth := ofLinks([]*links.Object{e.links.WaitingVeth(ep, ns)})
	others := slices.DeleteFunc(e.objects(ep, nil), func(o kernel.Object) bool { return o.Kind == links.KindVeth })
	return append(veth, others...)
}

// FinishInside makes what CreateOutside has left out. You may repeat it after an error.
func (e *Engine) FinishInside(ctx context.Context, gen endpoint.Generation) error {
	ep, unlock, err := e.lockEndpoint(ctx, gen)
	if err != nil {
		return err
	}
	defer unlock()
	ep, ns, unlockNS, err := e.lockNamespace(ctx, ep)
	if err != nil {
		return err
	}
	defer unlockNS()
	if ns == nil {
		return api.Errorf(api.FailedPrecondition, "endpoint %s: its namespace is gone", ep.Attachment)
	}
	inside, err := e.links.Receive(ep, ns)
	if err != nil {
		return err
	}
	return e.ensureAll(ctx, ep, ofLinks(inside))
}

// Publish replaces the published ports of a pod. It does not lock the endpoint while iptables runs, so a busy
// iptables delays no change of the pod's list.
func (e *Engine) Publish(ctx context.Context, gen endpoint.Generation, ports []published.Port) error {
	old, err := e.store.Get(gen)
	if err != nil {
		return err
	}
	ep, err := e.recordPorts(ctx, gen, published.Texts(ports))
	if err != nil {
		return err
	}
	err = e.host.Publish(ctx, ep)
	if err != nil && len(ports) == 0 { // the rules are still there, and a DEL must remove them
		_, failed := e.recordPorts(context.WithoutCancel(ctx), gen, old.Ports)
		return errors.Join(err, failed)
	}
	return err
}

func (e *Engine) recordPorts(ctx context.Context, gen endpoint.Generation, ports []string) (endpoint.Endpoint, error) {
	ep, unlock, err := e.lockEndpoint(ctx, gen)
	if err != nil {
		return ep, err
	}
	defer unlock()
	if slices.Equal(ep.Ports, ports) {
		return ep, nil
	}
	if err := admitLocalhost(ep, ports); err != nil {
		return ep, err
	}
	return e.store.Update(ep.Generation, func(ep *endpoint.Endpoint) { ep.Ports = ports })
}

// admitLocalhost lets clients at 127.0.0.1 reach the ports, if there are any.
func admitLocalhost(ep endpoint.Endpoint, ports []string) error {
	if len(ports) == 0 {
		return nil
	}
	step := links.LocalnetStep(ep)
	return procsys.Write(step.Path, step.Value)
}

// Admits returns true if the endpoint's policies allow a flow that mknetd relays for it.
func (e *Engine) Admits(gen endpoint.Generation, f enforcer.Flow) bool {
	ep, err := e.store.Get(gen)
	if err != nil {
		return false
	}
	if e.policy.Datapath() == nil {
		return e.policy.IsUnrestricted(ep)
	}
	return e.policy.Enforcer().Admits(ep.Address, f)
}

// UsesResolver returns true if the endpoint's DNS queries are redirected to the resolver.
func (e *Engine) UsesResolver(gen endpoint.Generation) bool {
	ep, err := e.store.Get(gen)
	return err == nil && e.policy.Enforcer().UsesResolver(ep.Address)
}

// TakeDefaultRoute gives a pod's link the default route of a family, unless the namespace has one.
func (e *Engine) TakeDefaultRoute(ctx context.Context, ep endpoint.Endpoint, f endpoint.Family) error {
	ep, ns, unlockNS, err := e.lockNamespace(ctx, ep)
	if err != nil || ns == nil {
		return err
	}
	defer unlockNS()
	return e.assignDefaultRoute(ctx, ep, f, ns)
}

// YieldDefaultRoute takes that route away from a pod's link. Its connections go on, because it first
// gets a route table for its own addresses.
func (e *Engine) YieldDefaultRoute(ctx context.Context, ep endpoint.Endpoint, f endpoint.Family) error {
	ep, ns, unlockNS, err := e.lockNamespace(ctx, ep)
	if err != nil || ns == nil {
		return err
	}
	defer unlockNS()
	if !ep.IP(f).MainDefault {
		return nil
	}
	if err := e.routeBySource(ctx, ep, ns); err != nil {
		return err
	}
	if err := e.links.RemoveMainDefault(ctx, ep, f, ns); err != nil {
		return err
	}
	_, err = e.recordDefaultRoute(ep, f, false)
	return err
}

// RouteBySource makes a pod's replies leave by the link that has their source address. An ADD does that for
// each link but the first.
func (e *Engine) RouteBySource(ctx context.Context, ep endpoint.Endpoint) error {
	ep, ns, unlockNS, err := e.lockNamespace(ctx, ep)
	if err != nil || ns == nil {
		return err
	}
	defer unlockNS()
	return e.routeBySource(ctx, ep, ns)
}

func (e *Engine) routeBySource(ctx context.Context, ep endpoint.Endpoint, ns *netns.Namespace) error {
	if ep.RouteTable == 0 {
		free, err := e.links.Survey(ns, "")
		if err != nil {
			return err
		}
		ep, err = e.store.Update(ep.Generation, func(ep *endpoint.Endpoint) { ep.RouteTable = free.RouteTable })
		if err != nil {
			return err
		}
	}
	return e.ensureAll(ctx, ep, ofLinks(e.links.SourceRouting(ep, ns)))
}
