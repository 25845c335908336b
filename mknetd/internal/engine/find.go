package engine

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"

	"mknet/internal/delqueue"
	"mknet/internal/linux/netns"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// find returns the endpoint for a selector: by generation, by attachment, or by
// namespace, in this order.
func (e *Engine) find(sel api.Selector, nsFile *os.File) (endpoint.Endpoint, error) {
	return e.findOr(api.InvalidArgument, sel, nsFile)
}

// findOr is find with the error code for a selector that has only the path of a lost namespace.
func (e *Engine) findOr(noNamespace api.Code, sel api.Selector, nsFile *os.File) (endpoint.Endpoint, error) {
	want := sel.Namespace
	if nsFile != nil || (want == nil && sel.NetnsPath != "") {
		ns, err := openNamespace(nsFile, sel.NetnsPath)
		gone := errors.Is(err, fs.ErrNotExist) || errors.Is(err, netns.ErrNotNamespace)
		switch {
		case err == nil:
			id := ns.ID()
			want = &id
			ns.Close()
		case !gone: // for a DEL, the namespace may be gone
			return endpoint.Endpoint{}, err
		}
	}
	switch {
	case !sel.Generation.IsZero():
		ep, err := e.store.Get(sel.Generation)
		if err == nil && sel.Attachment != (endpoint.Attachment{}) && ep.Attachment != sel.Attachment {
			return ep, api.Errorf(api.StaleIdentity, "endpoint %s: belongs to attachment %s, not to %s",
				sel.Generation, ep.Attachment, sel.Attachment)
		}
		return ep, err
	case sel.Attachment != endpoint.Attachment{}:
		ep, err := e.store.ByAttachment(sel.Attachment)
		if err == nil && want != nil && !ep.Namespace.Same(*want) {
			return ep, api.Errorf(api.StaleIdentity,
				"attachment %s: endpoint %s is in another namespace (%s) than the one given",
				sel.Attachment, ep.Generation, ep.Namespace.Path)
		}
		return ep, err
	case want == nil && nsFile == nil && sel.NetnsPath != "":
		return endpoint.Endpoint{}, api.Errorf(noNamespace, "namespace %q: no network namespace has this path",
			sel.NetnsPath)
	case want == nil:
		return endpoint.Endpoint{}, api.Errorf(api.InvalidArgument,
			"name the endpoint: by generation, by network, containerID and ifName, or by namespace")
	}
	found := e.store.ByNamespace(*want)
	switch len(found) {
	case 0:
		return endpoint.Endpoint{}, api.Errorf(api.NotFound, "namespace %s: has no endpoint", want.Path)
	case 1:
		return found[0], nil
	}
	return endpoint.Endpoint{}, api.Errorf(api.InvalidArgument,
		"namespace %s: has %d endpoints, name one by its generation or attachment",
		want.Path, len(found))
}

// openNamespace opens the namespace from a descriptor or, if f is nil, from a path.
func openNamespace(f *os.File, path string) (ns *netns.Namespace, err error) {
	if f != nil {
		ns, err = netns.FromFile(f, path)
	} else {
		ns, err = netns.Open(path)
	}
	if errors.Is(err, netns.ErrHostNamespace) {
		err = api.Errorf(api.InvalidArgument, "%v: an endpoint needs a namespace of its own", err)
	}
	return ns, err
}

// lockEndpoint locks the endpoint's attachment and returns the current record. Call
// unlock at the end.
func (e *Engine) lockEndpoint(
	ctx context.Context, gen endpoint.Generation,
) (ep endpoint.Endpoint, unlock func(), err error) {
	ep, err = e.store.Get(gen)
	if err != nil {
		return ep, nil, err
	}
	unlock, err = e.attachments.lock(ctx, ep.Attachment)
	if err != nil {
		return ep, nil, busy("attachment "+ep.Attachment.String(), err)
	}
	ep, err = e.store.Get(gen)
	if err != nil {
		unlock()
	}
	return ep, unlock, err
}

// Get returns the record of an endpoint.
func (e *Engine) Get(_ context.Context, gen endpoint.Generation) (endpoint.Endpoint, error) {
	return e.store.Get(gen)
}

// List returns the matching endpoints, sorted by generation.
func (e *Engine) List(ctx context.Context, filter api.Filter) ([]endpoint.Endpoint, error) {
	if filter.ContainerID != "" && filter.IfName != "" { // mk-cni asks this before an ADD
		ofInterface := func(entry delqueue.Entry) bool {
			return entry.ContainerID == filter.ContainerID && entry.IfName == filter.IfName
		}
		if err := e.deferred.run(ctx, ofInterface, e.deferredDel); err != nil {
			return nil, err
		}
	}
	damaged, err := e.janitor.damaged(ctx)
	for i, ep := range damaged {
		if !ep.Address.IsValid() {
			_, damaged[i].Address = links.Trail(ep.Generation)
		}
	}
	found := e.store.Select(func(ep *endpoint.Endpoint) bool { return filter.Match(*ep) })
	return slices.DeleteFunc(append(found, damaged...), func(ep endpoint.Endpoint) bool { return !filter.Match(ep) }), err
}

func unlessNotFound(err error) error {
	if api.CodeOf(err) == api.NotFound {
		return nil
	}
	return err
}

// busy is the error if a lock is not free in time.
func busy(what string, err error) error {
	return api.Retryablef(api.Unavailable, "%s: another call is working on it: %v", what, err)
}

// Find returns the endpoint of a selector.
func (e *Engine) Find(sel api.Selector) (endpoint.Endpoint, error) { return e.find(sel, nil) }
