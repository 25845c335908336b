package engine

import (
	"context"
	"fmt"
	"slices"

	"mknet/mknetd/internal/ipam"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/version"
)

// Status reads the state of the host and its endpoints. It changes nothing.
type Status struct{ *Engine }

// Health says if mknetd would accept an ADD now, and lists all problems. It does not
// wait for kernel work.
func (e Status) Health(context.Context) api.Health {
	h := api.Health{
		Version:   version.Version,
		Causes:    []api.HealthCause{},
		FreeSlots: e.addresses.Count(ipam.Children).Free(),
		Pending:   e.countUnchecked(),
		Endpoints: e.countByState(),
	}
	e.reportChildren(&h)
	e.reportPodPools(&h)
	e.policy.Report(&h)
	e.flows.Report(&h)
	e.host.Report(&h)
	e.reportRecords(&h)
	h.Ready = !slices.ContainsFunc(h.Causes, func(c api.HealthCause) bool { return c.Blocks })
	return h
}

func (e Status) countUnchecked() (count int) {
	for range e.unchecked.Range {
		count++
	}
	return count
}

func (e Status) countByState() map[string]int {
	counts := map[string]int{
		string(endpoint.Allocating): 0,
		string(endpoint.Ready):      0,
		string(endpoint.Deleting):   0,
		"degraded":                  len(e.store.Damaged()),
	}
	for _, ep := range e.store.List() {
		counts[string(ep.State)]++
		if len(ep.Degraded) > 0 {
			counts["degraded"]++
		}
	}
	return counts
}

// reportChildren adds the problems that block a new child.
func (e Status) reportChildren(h *api.Health) {
	const child = endpoint.Multikernel
	block := func(code, text string) {
		h.Causes = append(h.Causes, api.HealthCause{
			Code:    code,
			Message: text,
			Blocks:  true,
			Mode:    child,
		})
	}
	someRun := h.Endpoints[string(endpoint.Ready)] > 0
	if _, _, err := e.host.ForNewEndpoint(); err != nil {
		block("egress-missing", message(err))
		h.LimitsExisting = h.LimitsExisting || someRun
	}
	if err := e.host.ChildPoolsProblem(); err != nil {
		block("pool-overlap", message(err))
		h.LimitsExisting = h.LimitsExisting || someRun
	}
	if err := e.firewall.Trouble(); err != nil {
		block("iptables-fails", "iptables fails, so no child can start: "+err.Error())
	}
	if h.FreeSlots == 0 {
		total := e.addresses.Count(ipam.Children).Total
		block("pool-exhausted", fmt.Sprintf("all %d addresses of %s are in use", total, e.cfg.ChildPool))
	}
}

// reportPodPools adds the problems of the pools for pods. None of them blocks.
func (e Status) reportPodPools(h *api.Health) {
	const pods = endpoint.Veth
	warn := func(code, text string) {
		h.Causes = append(h.Causes, api.HealthCause{Code: code, Message: text, Mode: pods})
	}
	usable := 0
	for _, p := range e.cfg.PodPools {
		err := e.host.Usable(p.Prefix, p.Prefix6)
		c := e.addresses.Count(p.Name)
		switch {
		case err != nil:
			warn("pod-pool-overlap", message(err))
			h.LimitsExisting = true
		case c.Free() == 0:
			warn("pod-pool-exhausted", fmt.Sprintf("all %d addresses of pool %s (%s) are in use", c.Total, p.Name, p.Prefix))
		default:
			usable++
		}
	}
	if len(e.cfg.PodPools) > 0 && usable == 0 {
		warn(api.CausePodPools, "no pool has an address for an ordinary pod")
	}
}

// reportRecords adds the problems that concern all modes.
func (e Status) reportRecords(h *api.Health) {
	if err := e.store.Writable(); err != nil {
		h.Causes = append(h.Causes, api.HealthCause{Code: "store-unwritable", Message: message(err), Blocks: true})
	}
	if err := e.tooManyDeferred(); err != nil {
		h.Causes = append(h.Causes, api.HealthCause{Code: "deferred-dels", Message: message(err), Blocks: true})
	}
	for gen, why := range e.store.Damaged() {
		text := "the record of an endpoint cannot be used: " + why.Error()
		if link, address := links.Trail(gen); address.IsValid() {
			text += fmt.Sprintf("; its workload has the address %s, behind the link %s", address, link)
		}
		h.Causes = append(h.Causes, api.HealthCause{Code: "record-unusable", Message: text})
		h.LimitsExisting = true
	}
	if degraded := h.Endpoints["degraded"]; degraded > 0 {
		text := fmt.Sprintf("%d endpoints are degraded (see `mknetd endpoints`)", degraded)
		h.Causes = append(h.Causes, api.HealthCause{Code: "degraded", Message: text})
		h.LimitsExisting = true
	}
}

// message returns an API error's text without its code.
func message(err error) string {
	if e, ok := err.(*api.Error); ok { //nolint:errorlint // it is not wrapped
		return e.Message
	}
	return err.Error()
}

// Config returns the active settings.
func (e Status) Config(context.Context) api.DaemonConfig {
	c := api.DaemonConfig{
		Version:        version.Version,
		ChildPool:      e.cfg.ChildPool,
		ChildPool6:     e.cfg.ChildPool6,
		TransitPool:    e.cfg.TransitPool,
		MTUBytes:       e.cfg.MTU,
		Firewall:       e.firewall.Flavour(),
		Resolver:       e.cfg.Resolver,
		StateDir:       e.cfg.StateDir,
		DeferredDelDir: e.cfg.DeferredDir,
		Features:       endpoint.Features(),
	}
	c.Pools = []api.Pool{}
	for _, p := range e.cfg.PodPools {
		c.Pools = append(c.Pools, api.Pool{
			Name:       p.Name,
			Prefix:     p.Prefix,
			Prefix6:    p.Prefix6,
			Gateway:    p.Gateway,
			Namespaces: p.Namespaces,
			Free:       e.addresses.Count(p.Name).Free(),
		})
	}
	uplink := e.host.Uplink()
	c.Egress = uplink.Name
	c.EgressAddr = uplink.Addr
	if _, mtu, err := e.host.ForNewEndpoint(); err == nil {
		c.MTUBytes = mtu
	}
	return c
}
