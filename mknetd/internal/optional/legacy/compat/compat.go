// Package compat answers the calls that only release 0.1 documents. It converts the
// results of today's engine and changes nothing in the kernel: the inventory comes from
// Differences, explanations from Trace, and events from the log. spec/old-releases.md lists
// what differs from that release.
package compat

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"mknet/mknetd/internal/policy/policydir"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// Parts are the parts of the daemon that the adapters call.
type Parts struct {
	Engine   Engine
	Policies Policies
	Tracer   Tracer
}

// Engine compares the kernel with the records.
type Engine interface {
	Differences(ctx context.Context) (api.Differences, error)
	Check(ctx context.Context, gen endpoint.Generation, sel api.Selector) (api.CheckReply, error)
	// Objects lists the kernel objects that the records ask for.
	Objects(ctx context.Context) ([]api.InventoryItem, error)
}

// Policies knows the policy documents.
type Policies interface {
	// World returns the endpoints with their policy documents.
	World() (*policy.World, error)
}

// Tracer follows a packet.
type Tracer interface {
	Trace(ctx context.Context, req api.TraceRequest) (api.TraceReply, error)
	// Resolve reads NAME[:PORT] as Trace does. The generation is zero for other hosts.
	Resolve(name string) (netip.AddrPort, endpoint.Generation, error)
}

// Inventory lists the differences, and the endpoints' objects without one.
func Inventory(ctx context.Context, e Engine) (inv api.Inventory, err error) {
	objects, err := e.Objects(ctx)
	if err != nil {
		return inv, err
	}
	found, err := e.Differences(ctx)
	if err != nil {
		return inv, err
	}
	wrong := map[api.InventoryItem]bool{}
	for _, d := range found.Differences {
		item := api.InventoryItem{Kind: d.Kind, Object: d.Object, Where: d.Where, Generation: d.Generation, Status: api.Recorded}
		wrong[item] = true
		item.Status, item.Problem, item.Inspect = api.Altered, d.Problem, d.Inspect
		if d.Orphan {
			item.Status = api.Orphan
		} else if strings.HasPrefix(d.Problem, "missing") {
			item.Status = api.Missing
		}
		inv.Items = append(inv.Items, item)
	}
	inv.Items = append(inv.Items, slices.DeleteFunc(objects, func(o api.InventoryItem) bool { return wrong[o] })...)
	return inv, nil
}

// AddSources says of each document whether it came by the API or from the policy directory.
func AddSources(documents []api.PolicyDocument) {
	for i, d := range documents {
		documents[i].Source = "folder"
		if d.File == policydir.Applied {
			documents[i].Source = "api"
		}
	}
}
