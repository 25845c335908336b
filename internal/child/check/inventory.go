package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

const (
	// sharedChains begins the names of the chains that mknetd keeps for all endpoints.
	sharedChains = "MKNET"
	maxNoted     = 10
)

// inventory finds the objects that the check has left. It asks the kernel, not mknetd. Other programs may change the
// host meanwhile, so a new object there counts only if it has the name or the address of a deleted endpoint.
type inventory struct {
	client *client.Client
	daemon api.DaemonConfig

	host       []string                 // before the first ADD; sorted
	namespaces map[*attachment][]string // before their ADD
	slots      int
	err        error // it fails only the step inventory
}

func newInventory(ctx context.Context, c *client.Client, daemon api.DaemonConfig) *inventory {
	i := &inventory{
		client:     c,
		daemon:     daemon,
		namespaces: map[*attachment][]string{},
	}
	var hostErr, slotsErr error
	i.host, hostErr = listHost(ctx, i.daemon)
	slices.Sort(i.host)
	i.slots, _, slotsErr = i.countSlots(ctx)
	i.err = errors.Join(hostErr, slotsErr)
	return i
}

// noteEmpty notes the objects that the kernel gives to each new namespace.
func (i *inventory) noteEmpty(a *attachment) {
	objects, err := listObjects(a.ns.Netlink().Handle)
	i.namespaces[a] = objects
	i.err = errors.Join(i.err, err)
}

// expectObjects is the inventory's control: it must see each kind of object of an endpoint that exists.
func (i *inventory) expectObjects(ctx context.Context, ep endpoint.Endpoint) {
	objects, err := listHost(ctx, i.daemon)
	for _, kind := range []string{"link ", "address ", "route ", "iptables "} {
		isIt := func(object string) bool { return strings.HasPrefix(object, kind) && ownerOf(object) == ep.HostLink }
		if err == nil && !slices.ContainsFunc(objects, isIt) {
			err = fmt.Errorf("a running endpoint had no %sobject here, so nothing is proved", kind)
		}
	}
	i.err = cmp.Or(i.err, err)
}

func (c *checker) checkInventory(ctx context.Context) error {
	i := c.inventory
	if i.err != nil {
		return i.err
	}
	ctx, cancel := c.limit(ctx, 0)
	defer cancel()
	left, err := i.newInNamespaces()
	if err != nil {
		return err
	}
	// An endpoint of another program may come and go during one look, so an object must be seen twice.
	added, firstErr := i.newOnHost(ctx)
	again, secondErr := i.newOnHost(ctx)
	if err := cmp.Or(firstErr, secondErr); err != nil {
		return err
	}
	var foreign []string
	for _, object := range added {
		hasOurAddress := func(a *attachment) bool { return hasAddress(object, a.endpoint) }
		switch {
		case !slices.Contains(again, object):
		case ownerOf(object) != "" || slices.ContainsFunc(c.attachments, hasOurAddress):
			left = append(left, "on the host: "+object)
		case strings.Contains(object, " fe80:"): // the kernel adds these by itself, a moment after a link comes up
		case !strings.Contains(object, sharedChains):
			foreign = append(foreign, object)
		}
	}
	if len(foreign) > 0 {
		c.note(fmt.Sprintf("the launcher or another program has added objects to the host (%d in all), such as:\n%s",
			len(foreign), strings.Join(foreign[:min(len(foreign), maxNoted)], "\n")))
	}
	if len(left) > 0 {
		return fmt.Errorf("these objects are left:\n%s", strings.Join(left, "\n"))
	}
	return eventually(ctx, func() error { // another ADD may hold an address before it has its record
		_, slots, err := i.countSlots(ctx)
		if err == nil && slots < i.slots {
			return fmt.Errorf("childPool has room for %d children, after %d before the check", slots, i.slots)
		}
		return err
	})
}

// newInNamespaces returns the objects that the attachments' namespaces did not have before their ADD.
func (i *inventory) newInNamespaces() (added []string, err error) {
	for a, empty := range i.namespaces {
		objects, err := listObjects(a.ns.Netlink().Handle)
		if err != nil {
			return nil, err
		}
		for _, object := range objects {
			if !slices.Contains(empty, object) {
				added = append(added, "in a namespace: "+object)
			}
		}
	}
	slices.Sort(added)
	return slices.Compact(added), nil
}

// newOnHost returns the objects that the host did not have before the check, without those of other endpoints.
func (i *inventory) newOnHost(ctx context.Context) ([]string, error) {
	before, beforeErr := i.client.Endpoints(ctx, api.Filter{})
	objects, hostErr := listHost(ctx, i.daemon)
	after, afterErr := i.client.Endpoints(ctx, api.Filter{})
	others := map[string]bool{} // by the name that ownerOf returns
	links := map[string]bool{}  // a pod's link has another name
	for _, ep := range slices.Concat(before, after) {
		others[ep.Generation.HostLink()] = true
		links[ep.HostLink] = true
	}
	for a := range i.namespaces {
		delete(others, a.endpoint.HostLink)
		delete(links, a.endpoint.HostLink)
	}
	objects = slices.DeleteFunc(objects, func(object string) bool {
		_, old := slices.BinarySearch(i.host, object)
		lastWord := object[strings.LastIndexByte(object, ' ')+1:]
		return old || others[ownerOf(object)] || links[lastWord]
	})
	return objects, errors.Join(beforeErr, hostErr, afterErr)
}

// countSlots returns the free slots of childPool plus those of endpoints. The result is a range, because endpoints may
// come and go meanwhile.
func (i *inventory) countSlots(ctx context.Context) (least, most int, err error) {
	before, beforeErr := i.client.Endpoints(ctx, api.Filter{State: endpoint.Ready})
	health, healthErr := i.client.Health(ctx)
	after, afterErr := i.client.Endpoints(ctx, api.Filter{})
	seen := map[endpoint.Generation]bool{}
	steady := 0
	for _, ep := range slices.Concat(before, after) {
		if !ep.TransitHost.IsValid() { // a pod
			continue
		}
		if seen[ep.Generation] && ep.State == endpoint.Ready {
			steady++
		}
		seen[ep.Generation] = true
	}
	free := int(health.FreeSlots)
	return free + steady, free + len(seen), errors.Join(beforeErr, healthErr, afterErr)
}
