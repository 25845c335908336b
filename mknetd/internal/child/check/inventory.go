package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/nldump"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/spec/endpoint"
)

// inventory finds the objects that the check's endpoints have left. It asks the kernel, not mknetd. Other programs may
// change the host meanwhile, so there an object counts only if it has a name or an address of those endpoints.
type inventory struct {
	client *client.Client
	daemon api.DaemonConfig

	host       []string                 // before the first ADD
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
	i.host, hostErr = i.listHost(ctx)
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
	objects, err := i.listHost(ctx)
	for _, kind := range []string{"link ", "address ", "route ", "iptables "} {
		isIt := func(object string) bool { return strings.HasPrefix(object, kind) && mentions(object, ep) }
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
	// A short-lived endpoint of another program may have had one of our addresses, so an object must be seen twice.
	left, firstErr := i.leftovers(ctx)
	again, secondErr := i.leftovers(ctx)
	if err := cmp.Or(firstErr, secondErr); err != nil {
		return err
	}
	left = slices.DeleteFunc(left, func(object string) bool { return !slices.Contains(again, object) })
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

func (i *inventory) leftovers(ctx context.Context) (left []string, err error) {
	// Another endpoint may get one of our addresses at any moment.
	before, beforeErr := i.client.Endpoints(ctx, api.Filter{})
	host, hostErr := i.listHost(ctx)
	after, afterErr := i.client.Endpoints(ctx, api.Filter{})
	if err := errors.Join(beforeErr, hostErr, afterErr); err != nil {
		return nil, err
	}
	others := slices.Concat(before, after)
	for a, empty := range i.namespaces {
		for _, object := range host {
			ofOther := func(ep endpoint.Endpoint) bool { return ep.Generation != a.endpoint.Generation && hasName(object, ep) }
			if mentions(object, a.endpoint) && !slices.Contains(i.host, object) && !slices.ContainsFunc(others, ofOther) {
				left = append(left, "on the host: "+object)
			}
		}
		objects, err := listObjects(a.ns.Netlink().Handle)
		if err != nil {
			return nil, err
		}
		for _, object := range objects {
			if !slices.Contains(empty, object) {
				left = append(left, "in a namespace: "+object)
			}
		}
	}
	slices.Sort(left)
	return slices.Compact(left), nil
}

// hasName reports whether an object has the digits of the endpoint's generation, as its link and its chain do.
func hasName(object string, ep endpoint.Endpoint) bool {
	return ep.HostLink != "" && strings.Contains(object, strings.TrimPrefix(ep.HostLink, endpoint.HostLinkPrefix))
}

// mentions reports whether an object has the name or an address of the endpoint.
func mentions(object string, ep endpoint.Endpoint) bool {
	ours := append(ep.Addresses(), ep.Gateway, ep.TransitHost, ep.TransitPeer)
	for word := range strings.FieldsSeq(object) {
		text, _, _ := strings.Cut(word, "/")
		if address, err := netip.ParseAddr(text); err == nil && slices.Contains(ours, address) {
			return true
		}
	}
	return hasName(object, ep)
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

// listHost returns a line for each object of the host's network.
func (i *inventory) listHost(ctx context.Context) ([]string, error) {
	objects, err := listObjects(&netlink.Handle{})
	if err != nil {
		return nil, err
	}
	programs := []string{"iptables"}
	if i.daemon.ChildPool6.IsValid() {
		programs = append(programs, "ip6tables")
	}
	for _, program := range programs {
		save, err := exec.LookPath(program + "-" + i.daemon.Firewall + "-save")
		if err != nil {
			save = program + "-save"
		}
		rules, err := firewall.Execute(ctx, "", save)
		if err != nil {
			return nil, err
		}
		for rule := range strings.Lines(rules) {
			objects = append(objects, program+" "+strings.TrimSpace(rule))
		}
	}
	return objects, nil
}

// listObjects returns a line for each link, address, route and routing rule of a namespace.
func listObjects(h *netlink.Handle) (objects []string, err error) {
	links, linksErr := nldump.Retry(h.LinkList)
	names := map[int]string{}
	for _, link := range links {
		names[link.Attrs().Index] = link.Attrs().Name
		objects = append(objects, "link "+link.Attrs().Name)
	}
	addresses, addressesErr := nldump.Retry(func() ([]netlink.Addr, error) { return h.AddrList(nil, unix.AF_UNSPEC) })
	for _, a := range addresses {
		objects = append(objects, fmt.Sprintf("address %s dev %s", a.IPNet, names[a.LinkIndex]))
	}
	routes, routesErr := nldump.Retry(func() ([]netlink.Route, error) {
		return h.RouteListFiltered(unix.AF_UNSPEC, &netlink.Route{Table: unix.RT_TABLE_UNSPEC}, netlink.RT_FILTER_TABLE)
	})
	for _, r := range routes {
		objects = append(objects, fmt.Sprintf("route %s table %d dev %s", r.Dst, r.Table, cmp.Or(names[r.LinkIndex], "none")))
	}
	rules, rulesErr := nldump.Retry(func() ([]netlink.Rule, error) { return h.RuleList(unix.AF_UNSPEC) })
	for _, r := range rules {
		objects = append(objects, strings.TrimSpace(fmt.Sprintln(r, r.IifName, r.OifName)))
	}
	return objects, errors.Join(linksErr, addressesErr, routesErr, rulesErr)
}
