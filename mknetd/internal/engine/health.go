package engine

import (
	"context"
	"fmt"

	"mknet/mknetd/internal/ipam"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/version"
)

// Health says if mknetd would accept an ADD now, and lists all problems. It does not
// wait for kernel work.
func (e *Engine) Health(context.Context) api.Health {
	slots, degraded := e.addresses.Count(ipam.Children), len(e.store.Damaged())
	h := api.Health{
		Version: version.Version, Causes: []api.HealthCause{}, FreeSlots: slots.Free(),
		Endpoints: map[string]int{string(endpoint.Allocating): 0, string(endpoint.Ready): 0, string(endpoint.Deleting): 0},
	}
	e.unchecked.Range(func(any, any) bool { h.Pending++; return true })
	for _, ep := range e.store.List() {
		h.Endpoints[string(ep.State)]++
		if len(ep.Degraded) > 0 {
			degraded++
		}
	}
	h.Endpoints["degraded"] = degraded
	cause := func(code string, mode endpoint.Mode, blocks, limits bool, message string) {
		h.Causes = append(h.Causes, api.HealthCause{Code: code, Message: message, Blocks: blocks, Mode: mode})
		h.LimitsExisting = h.LimitsExisting || limits
	}
	const all, children, pods = endpoint.Mode(""), endpoint.Multikernel, endpoint.Veth
	some := h.Endpoints[string(endpoint.Ready)] > 0
	if _, _, err := e.host.ForNewEndpoint(); err != nil {
		cause("egress-missing", children, true, some, message(err))
	}
	if err := e.host.ChildPoolsProblem(); err != nil {
		cause("pool-overlap", children, true, some, message(err))
	}
	if slots.Free() == 0 {
		cause("pool-exhausted", children, true, false, fmt.Sprintf("all %d addresses of %s are in use", slots.Total, e.cfg.ChildPool))
	}
	usable := 0
	for _, p := range e.cfg.PodPools {
		err := e.host.Usable(p.Prefix, p.Prefix6)
		c := e.addresses.Count(p.Name)
		switch {
		case err != nil:
			cause("pod-pool-overlap", pods, false, true, message(err))
		case c.Free() == 0:
			cause("pod-pool-exhausted", pods, false, false, fmt.Sprintf("all %d addresses of pool %s (%s) are in use", c.Total, p.Name, p.Prefix))
		default:
			usable++
		}
	}
	if len(e.cfg.PodPools) > 0 && usable == 0 {
		cause(api.CausePodPools, pods, false, false, "no pool has an address for an ordinary pod")
	}
	e.policy.Report(&h)
	e.host.Report(&h)
	if err := e.store.Writable(); err != nil {
		cause("store-unwritable", all, true, false, message(err))
	}
	if err := e.tooManyDeferred(); err != nil {
		cause("deferred-dels", all, true, false, message(err))
	}
	for _, why := range e.store.Damaged() {
		cause("record-unusable", all, false, true, "the record of an endpoint cannot be used: "+why.Error())
	}
	if degraded > 0 {
		cause("degraded", all, false, true, fmt.Sprintf("%d endpoints are degraded (see `mknetd endpoints`)", degraded))
	}
	h.Ready = true
	for _, c := range h.Causes {
		h.Ready = h.Ready && !c.Blocks
	}
	return h
}

// message returns an API error's text without its code.
func message(err error) string {
	if e, ok := err.(*api.Error); ok { //nolint:errorlint // it is not wrapped
		return e.Message
	}
	return err.Error()
}

// Config returns the active settings.
func (e *Engine) Config(context.Context) api.DaemonConfig {
	c := api.DaemonConfig{
		Version: version.Version, ChildPool: e.cfg.ChildPool, ChildPool6: e.cfg.ChildPool6, TransitPool: e.cfg.TransitPool,
		MTUBytes: e.cfg.MTU, Firewall: e.firewall.Flavour(), Resolver: e.cfg.Resolver,
		StateDir: e.cfg.StateDir, DeferredDelDir: e.cfg.DeferredDir, Features: endpoint.Features(),
	}
	c.Pools = []api.Pool{}
	for _, p := range e.cfg.PodPools {
		c.Pools = append(c.Pools, api.Pool{Name: p.Name, Prefix: p.Prefix, Prefix6: p.Prefix6, Gateway: p.Gateway, Namespaces: p.Namespaces, Free: e.addresses.Count(p.Name).Free()})
	}
	egress := e.host.Egress()
	c.Egress, c.EgressAddr = egress.Name, egress.Addr
	if _, mtu, err := e.host.ForNewEndpoint(); err == nil {
		c.MTUBytes = mtu
	}
	return c
}
