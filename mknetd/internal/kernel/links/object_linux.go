package links

import (
	"context"
	"fmt"

	"github.com/vishvananda/netlink"

	"mknet/internal/linux/netns"
	"mknet/spec/endpoint"
)

// Object is a kernel object of an endpoint. You may call its methods in any order and
// repeatedly. Use the objects of one endpoint from one goroutine at a time.
type Object struct {
	Step
	host *Host
	ns   *netns.Namespace // the endpoint's namespace; nil if it is gone
	ep   *endpoint.Endpoint
	// lost is what Check has missed of the kernel's own additions to the object, so that no ADD pays for their repair.
	lost lostDefaults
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
			list = append(list, &Object{Step: s, host: h, ns: ns, ep: &ep, readings: shared})
		}
	}
	return list
}

// Objects returns Devices and Live, which then read each device only once.
func (h *Host) Objects(ep endpoint.Endpoint, ns *netns.Namespace) (devices, live []*Object) {
	p := PlanFor(ep)
	devices = h.objects(ep, ns, p.Devices)
	live = h.objects(ep, ns, p.Live)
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
		if !o.isOnDevice() {
			return o.Kind.ensure(o, s, nil)
		}
		l, err := o.required(s)
		if err != nil {
			return err
		}
		return o.Kind.ensure(o, s, l)
	})
}

// Remove deletes the object if it exists and is ours.
func (o *Object) Remove(ctx context.Context) error {
	remove := o.Kind.remove
	if remove == nil {
		return nil
	}
	o.outdate()
	return o.run(ctx, func(s nsHandle) error { return remove(ctx, o, s) })
}

// problem is the part of an endpoint.Fault that the check of a kind finds.
type problem struct {
	reason endpoint.Reason
	text   string
}

func missingObject() []problem { return []problem{{endpoint.Missing, "missing"}} }

func differs(format string, args ...any) []problem {
	return []problem{{endpoint.Differs, fmt.Sprintf(format, args...)}}
}

// Check returns all differences. If the device is missing, only the device reports it.
func (o *Object) Check(ctx context.Context) ([]endpoint.Fault, error) {
	if o.Initial {
		return nil, nil
	}
	var faults []endpoint.Fault
	err := o.run(ctx, func(s nsHandle) error {
		problems, err := o.problems(s)
		for _, p := range problems {
			f := endpoint.Fault{
				Kind:    o.Kind.Name,
				Object:  o.Name(),
				Where:   o.Where,
				Reason:  p.reason,
				Problem: p.text,
				Inspect: s.inspect(o.showCommand()),
			}
			if o.InResult {
				f.Route = o.Prefix
			}
			faults = append(faults, f)
		}
		return err
	})
	return faults, err
}

func (o *Object) problems(s nsHandle) ([]problem, error) {
	if !o.isOnDevice() {
		return o.Kind.check(o, s, nil)
	}
	l, err := o.device(s)
	if err != nil || l == nil {
		return nil, err
	}
	return o.Kind.check(o, s, l)
}

// run calls f with the object's namespace. The caller adds the object's name to errors.
func (o *Object) run(ctx context.Context, f func(nsHandle) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	return f(o.host.at(o.Where, o.ns))
}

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
func (o *Object) read(s nsHandle) (netlink.Link, error) {
	name := o.Link
	if o.onBorrowed() {
		name = lentName(o.ep.Generation)
	}
	l, attributes, err := s.describeName(name)
	if l == nil {
		return nil, err
	}
	if !o.onBorrowed() && l.Attrs().Name != o.Link { // it is only an alternative name of another link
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
