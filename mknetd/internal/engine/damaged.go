package engine

import (
	"context"
	"errors"
	"slices"

	"mknet/mknetd/internal/kernel/datapath"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/records"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// damaged returns the endpoints with unreadable records. Their objects stay until their
// DEL. Their links still have generation and name.
func (j *janitor) damaged(ctx context.Context) (list []endpoint.Endpoint, err error) {
	faults := j.store.Damaged()
	if len(faults) == 0 {
		return nil, nil
	}
	objects, err := j.orphans(ctx, j.store.List())
	for gen, why := range faults {
		ep := endpoint.Endpoint{Generation: gen}
		if later, ok := errors.AsType[*records.UnsupportedError](why); ok {
			ep = later.Endpoint
		}
		ep.State = endpoint.Ready
		ep.Degraded = []string{"its record cannot be read: " + why.Error()}
		ep.DegradedCauses = []endpoint.Cause{{Reason: endpoint.RecordUnusable}}
		i := slices.IndexFunc(objects, func(o orphan) bool {
			return o.generation == gen && links.Owned{Kind: o.kind, Name: o.name, Generation: gen}.IsHostLink()
		})
		if i >= 0 {
			ep.HostLink = objects[i].name
		}
		list = append(list, ep)
	}
	return list, err
}

// hasAttachment returns true if the record of a damaged endpoint still tells its attachment.
func hasAttachment(ep endpoint.Endpoint) bool { return ep.Attachment != endpoint.Attachment{} }

// deleteDamaged deletes an endpoint with an unreadable record. If its attachment is
// unknown, it finds a pod by the name of its host link, but a child only by its generation.
func (j *janitor) deleteDamaged(ctx context.Context, sel api.Selector) (reply api.DeleteReply, err error) {
	all, err := j.damaged(ctx)
	i := slices.IndexFunc(all, func(ep endpoint.Endpoint) bool {
		switch {
		case !sel.Generation.IsZero():
			return ep.Generation == sel.Generation
		case hasAttachment(ep):
			return ep.Attachment == sel.Attachment
		}
		return ep.HostLink == endpoint.PodHostLink(sel.ContainerID, sel.IfName)
	})
	if err != nil || i < 0 {
		return reply, err
	}
	gen := all[i].Generation
	objects, err := j.orphans(ctx, j.store.List())
	if err != nil {
		return reply, err
	}
	recorded := j.store.List() // again, for the entries that an ADD has made meanwhile
	objects = slices.DeleteFunc(objects, func(o orphan) bool {
		// If the link has gone with its namespace, nothing tells whose entry this is. No endpoint can use it.
		hasItsAddress := func(ep endpoint.Endpoint) bool { return ep.Address.String() == o.name }
		isStray := o.kind == datapath.KindEntry && o.generation.IsZero() && !slices.ContainsFunc(recorded, hasItsAddress)
		return o.generation != gen && !isStray
	})
	for _, o := range objects {
		if err := o.remove(ctx); err != nil { // a link that stays must keep its chain
			return reply, err
		}
	}
	forget := func() error { return j.store.Forget(gen) }
	if addr := all[i].Address; addr.Is4() {
		return api.DeleteReply{Deleted: gen}, j.addresses.Release(addr, forget)
	}
	return api.DeleteReply{Deleted: gen}, forget()
}

// forgetDamaged removes unreadable records without a host link, for example after a
// reboot. It returns the others.
func (j *janitor) forgetDamaged(ctx context.Context) (left []endpoint.Endpoint, err error) {
	all, err := j.damaged(ctx)
	for _, ep := range all {
		if ep.HostLink != "" || hasAttachment(ep) { // an unknown mode may need no host link
			left = append(left, ep)
		} else if err == nil {
			err = j.store.Forget(ep.Generation)
		}
	}
	return left, err
}
