package links

import (
	"context"
	"fmt"
	"net"

	"github.com/vishvananda/netlink"

	"mknet/mknetd/internal/kernel/netns"
	"mknet/spec/endpoint"
)

// operations are the functions for a kind of object. ensure and check get the device that
// has the object. check returns one line for each difference. remove is nil if the kernel
// removes the object with its device.
type operations struct {
	ensure func(*Object, nsHandle, netlink.Link) error
	check  func(*Object, nsHandle, netlink.Link) ([]string, error)
	remove func(context.Context, *Object, nsHandle) error
}

var kinds = map[string]operations{
	KindVeth:    {ensureVeth, checkDevice, nil},
	KindPeer:    {ensurePeer, checkDevice, nil},
	KindTun:     {ensureTun, checkTun, nil},
	KindMTU:     {ensureProperty, checkProperty, nil},
	KindMAC:     {ensureProperty, checkProperty, nil},
	KindGroup:   {ensureProperty, checkProperty, nil},
	KindUp:      {ensureProperty, checkProperty, removeUp}, // no packet passes after the firewall rules
	KindSysctl:  {ensureEitherSysctl, checkSysctl, nil},
	KindAddress: {ensureAddress, checkAddress, nil},
	KindLocal:   {awaitLocal, checkLocal, nil},
	KindNeigh:   {ensureNeigh, checkNeigh, nil},
	KindRule:    {ensureRule, checkRule, removeRule},
	KindRoute:   {ensureRoute, checkRoute, removeRoute},
	KindQdisc:   {ensureQdisc, checkQdisc, nil},

	KindTAP:      {ensureTun, checkDevice, removeDevice},
	KindBorrowed: {ensureBorrowed, checkBorrowed, removeBorrowed},
	KindNoXDP:    {ensureNoXDP, checkNoXDP, nil},
	KindARP:      {ensureARP, checkARP, nil},
	KindFilter:   {ensureFilter, checkFilter, nil},
}

// Object is a kernel object of an endpoint. You may call its methods in any order and
// repeatedly. Use the objects of one endpoint from one goroutine at a time.
type Object struct {
	Step
	host *Host
	ns   *netns.Namespace // the endpoint's namespace; nil if it is gone
	ep   *endpoint.Endpoint
	*readings
}

// readings caches what the objects of a list have read from the kernel.
type readings struct {
	found map[[2]string]netlink.Link // by namespace and name

	// Ensure and Remove drop these.
	settings map[[2]string][]byte // the devices' attributes, for their sysctls
	routes   []netlink.Route      // of the namespace
}

func (r *readings) outdate() {
	clear(r.settings)
	r.routes = nil
}

func (h *Host) objects(ep endpoint.Endpoint, ns *netns.Namespace, steps []Step) []*Object {
	list := make([]*Object, 0, len(steps))
	shared := &readings{found: map[[2]string]netlink.Link{}, settings: map[[2]string][]byte{}}
	for _, s := range steps {
		if s.isFirstHop() && h.jumps.Load() == nil { // without a data path there is no policy
			continue
		}
		if s.Where == endpoint.InHost || ns != nil {
			list = append(list, &Object{s, h, ns, &ep, shared})
		}
	}
	return list
}

// Objects returns Devices and Live, which then read each device only once.
func (h *Host) Objects(ep endpoint.Endpoint, ns *netns.Namespace) (devices, live []*Object) {
	p := PlanFor(ep)
	devices, live = h.objects(ep, ns, p.Devices), h.objects(ep, ns, p.Live)
	for _, o := range live {
		o.readings = devices[0].readings
	}
	return devices, live
}

// Devices returns the objects to make before the firewall rules. If the namespace is
// gone, ns is nil and the list has only objects of the host. Keep ns open while you use
// the objects.
func (h *Host) Devices(ep endpoint.Endpoint, ns *netns.Namespace) []*Object {
	return h.objects(ep, ns, PlanFor(ep).Devices)
}

// Live returns the objects to make after the firewall rules: links up, then routes. For
// ns, see Devices.
func (h *Host) Live(ep endpoint.Endpoint, ns *netns.Namespace) []*Object {
	return h.objects(ep, ns, PlanFor(ep).Live)
}

// Ensure makes or repairs the object. If another program has an object with this name,
// it returns ErrForeign or ErrExists.
func (o *Object) Ensure(ctx context.Context) error {
	o.outdate()
	defer o.outdate()
	return o.run(ctx, func(s nsHandle) error {
		var l netlink.Link
		if o.isOnDevice() {
			var err error
			if l, err = o.required(s); err != nil {
				return err
			}
		}
		return kinds[o.Kind].ensure(o, s, l)
	})
}

// Remove deletes the object if it exists and is ours.
func (o *Object) Remove(ctx context.Context) error {
	remove := kinds[o.Kind].remove
	if remove == nil {
		return nil
	}
	o.outdate()
	return o.run(ctx, func(s nsHandle) error { return remove(ctx, o, s) })
}

// Check returns all differences. If the device is missing, only the device reports it.
func (o *Object) Check(ctx context.Context) ([]endpoint.Fault, error) {
	if o.Initial {
		return nil, nil
	}
	var faults []endpoint.Fault
	err := o.run(ctx, func(s nsHandle) error {
		var l netlink.Link
		if o.isOnDevice() {
			var err error
			if l, err = o.device(s); err != nil || l == nil {
				return err
			}
		}
		problems, err := kinds[o.Kind].check(o, s, l)
		for _, p := range problems {
			f := endpoint.Fault{Kind: o.Kind, Object: o.Name(), Where: o.Where, Problem: p, Inspect: s.inspect(o.Look())}
			if o.InResult {
				f.Route = o.Prefix
			}
			faults = append(faults, f)
		}
		return err
	})
	return faults, err
}

// run calls f with the object's namespace. The caller adds the object's name to errors.
func (o *Object) run(ctx context.Context, f func(nsHandle) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return f(o.host.at(o.Where, o.ns))
}

// isOnDevice returns true if the object needs a device, but is not one.
func (s Step) isOnDevice() bool { return s.Link != "" && !s.IsDevice() }

// device returns the object's device. It is nil if it does not exist, or if it must be ours
// and is not.
func (o *Object) device(s nsHandle) (netlink.Link, error) {
	key := [2]string{o.Where, o.Link}
	if l := o.found[key]; l != nil {
		return l, nil
	}
	l, err := o.read(s)
	if err != nil || l == nil || !o.Shared && !o.ours(l) {
		return nil, err
	}
	o.found[key] = l
	return l, nil
}

// read returns the object's device and caches its sysctls. It finds a borrowed device by its
// alternative name. Others may belong to another program.
func (o *Object) read(s nsHandle) (l netlink.Link, err error) {
	var attributes []byte
	if o.onBorrowed() {
		l, attributes, err = s.describeName(lentName(o.ep.Generation))
	} else if l, attributes, err = s.describeName(o.Link); l != nil && l.Attrs().Name != o.Link {
		l = nil
	}
	if l == nil {
		return nil, err
	}
	o.settings[[2]string{o.Where, o.Link}] = attributes
	return l, nil
}

// required is like device, but returns an error if there is none.
func (o *Object) required(s nsHandle) (netlink.Link, error) {
	l, err := o.device(s)
	if err == nil && l == nil {
		err = fmt.Errorf("link %s is missing or not ours", o.Link)
	}
	return l, err
}

func (o *Object) ours(l netlink.Link) bool { return o.onBorrowed() || belongs(l, *o.ep) }

// belongs returns true if the link is one of the endpoint's, by its alias. If mknetd died
// before it set the alias, type, name and MAC address decide.
func belongs(l netlink.Link, ep endpoint.Endpoint) bool {
	a := l.Attrs()
	if g, ok := markOf(l); ok {
		return g == ep.Generation
	}
	if a.Alias != "" || l.Type() != "veth" {
		return false
	}
	mac := endpoint.MAC(padded(a.HardwareAddr))
	if ep.Mode.Wiring() == endpoint.ByDevice && a.Name == ep.ChildLink() {
		return mac == ep.Generation.HostMAC() || mac == ep.PodMAC()
	}
	if a.Name == ep.HostLink {
		return mac == ep.Generation.HostMAC()
	}
	return a.Name == peerName(ep) && mac == ep.PodMAC()
}

func padded(mac []byte) []byte {
	b := make([]byte, 6)
	copy(b, mac)
	return b
}

// property is a setting of a device.
type property struct {
	have func(*netlink.LinkAttrs) string
	want func(Step) string
	// set changes the device, and the cached attributes.
	set func(*netlink.Handle, netlink.Link, Step) error
}

var properties = map[string]property{
	KindMTU: {
		func(a *netlink.LinkAttrs) string { return fmt.Sprint(a.MTU) },
		func(s Step) string { return fmt.Sprint(s.MTUBytes) },
		func(h *netlink.Handle, l netlink.Link, s Step) error {
			l.Attrs().MTU = s.MTUBytes
			return h.LinkSetMTU(l, s.MTUBytes)
		},
	},
	KindMAC: {
		func(a *netlink.LinkAttrs) string { return a.HardwareAddr.String() },
		func(s Step) string { return s.MAC.String() },
		func(h *netlink.Handle, l netlink.Link, s Step) error {
			l.Attrs().HardwareAddr = s.MAC[:]
			return h.LinkSetHardwareAddr(l, s.MAC[:])
		},
	},
	KindGroup: {
		func(a *netlink.LinkAttrs) string { return fmt.Sprintf("%#x", a.Group) },
		func(s Step) string { return fmt.Sprintf("%#x", s.Group) },
		func(h *netlink.Handle, l netlink.Link, s Step) error {
			l.Attrs().Group = s.Group
			return h.LinkSetGroup(l, int(s.Group))
		},
	},
	// "up" is the administrative state, because a TUN without a shim has no carrier.
	KindUp: {
		func(a *netlink.LinkAttrs) string {
			if a.Flags&net.FlagUp != 0 {
				return "up"
			}
			return "down"
		},
		func(Step) string { return "up" },
		func(h *netlink.Handle, l netlink.Link, _ Step) error {
			l.Attrs().Flags |= net.FlagUp
			return h.LinkSetUp(l)
		},
	},
}

func ensureProperty(o *Object, s nsHandle, l netlink.Link) error {
	p := properties[o.Kind]
	want := p.want(o.Step)
	if p.have(l.Attrs()) == want {
		return nil
	}
	if err := p.set(s.route.Handle, l, o.Step); err != nil {
		return fmt.Errorf("set to %s: %w", want, err)
	}
	if o.Kind == KindUp && o.Where == endpoint.InNamespace {
		// The host link has its carrier now, but drops packets until the kernel's linkwatch has
		// run. From Linux 6.8, reading the link does that work at once, so the next step must.
		delete(o.found, [2]string{endpoint.InHost, o.ep.HostLink})
	}
	return nil
}

func checkProperty(o *Object, _ nsHandle, l netlink.Link) ([]string, error) {
	p := properties[o.Kind]
	if have, want := p.have(l.Attrs()), p.want(o.Step); have != want {
		return []string{"is " + have + ", want " + want}, nil
	}
	return nil, nil
}
