package links

import (
	"fmt"
	"net"

	"github.com/vishvananda/netlink"

	"mknet/spec/endpoint"
)

// The objects of a list share one reading of a device. So each ensure here also updates that reading.

// numberAttribute has the operations of newNumberKind.
type numberAttribute[T int | uint32] struct {
	format string
	field  func(*netlink.LinkAttrs) *T
	set    func(*netlink.Handle, netlink.Link, int) error
}

func (n numberAttribute[T]) text(value T) string { return fmt.Sprintf(n.format, value) }

func (n numberAttribute[T]) ensure(o *Object, s nsHandle, l netlink.Link) error {
	have := n.field(l.Attrs())
	want := T(o.Number)
	if *have == want {
		return nil
	}
	if err := n.set(s.route.Handle, l, o.Number); err != nil {
		return fmt.Errorf("set to %s: %w", n.text(want), err)
	}
	*have = want
	return nil
}

func (n numberAttribute[T]) check(o *Object, _ nsHandle, l netlink.Link) ([]problem, error) {
	return difference(n.text(*n.field(l.Attrs())), n.text(T(o.Number))), nil
}

func ensureMAC(o *Object, s nsHandle, l netlink.Link) error {
	if l.Attrs().HardwareAddr.String() == o.MAC.String() {
		return nil
	}
	if err := s.route.LinkSetHardwareAddr(l, o.MAC[:]); err != nil {
		return fmt.Errorf("set to %s: %w", o.MAC, err)
	}
	l.Attrs().HardwareAddr = o.MAC[:]
	return nil
}

func checkMAC(o *Object, _ nsHandle, l netlink.Link) ([]problem, error) {
	return difference(l.Attrs().HardwareAddr.String(), o.MAC.String()), nil
}

func ensureUp(o *Object, s nsHandle, l netlink.Link) error {
	if o.isEnslaved(l) {
		if err := s.route.LinkSetNoMaster(l); err != nil {
			return fmt.Errorf("take out of its bridge, bond or VRF: %w", err)
		}
		l.Attrs().MasterIndex = 0
	}
	if l.Attrs().Flags&net.FlagUp != 0 {
		return o.removeDeadQueue(s, l)
	}
	if err := s.route.LinkSetUp(l); err != nil {
		return fmt.Errorf("set to up: %w", err)
	}
	l.Attrs().Flags |= net.FlagUp
	if o.Where == inNS {
		// The host link has its carrier now, but drops packets until the kernel's linkwatch has
		// run. From Linux 6.8, reading the link does that work at once, so the next step must.
		delete(o.found, [2]string{inHost, o.ep.HostLink})
	}
	return nil
}

// checkUp reads the administrative state, because a TUN without a shim has no carrier.
func checkUp(o *Object, s nsHandle, l netlink.Link) ([]problem, error) {
	if o.isEnslaved(l) {
		return []problem{{endpoint.Differs, "is a port of " + s.linkName(l.Attrs().MasterIndex)}}, nil
	}
	if l.Attrs().Flags&net.FlagUp == 0 {
		return difference("down", "up"), nil
	}
	dead, err := o.deadQueue(s, l)
	if dead == nil {
		return nil, err
	}
	return []problem{{endpoint.Differs, "has a " + dead.Type() + " that has dropped all packets"}}, nil
}

// isEnslaved reports whether another device takes the link's packets. The owner of a pod may want that.
func (o *Object) isEnslaved(l netlink.Link) bool { return l.Attrs().MasterIndex != 0 && !o.inPod() }

func difference(have, want string) []problem {
	if have == want {
		return nil
	}
	return []problem{{endpoint.Differs, "is " + have + ", want " + want}}
}
