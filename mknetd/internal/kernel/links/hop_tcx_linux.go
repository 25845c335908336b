package links

import (
	"errors"
	"net"
	"slices"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/link"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/netns"
	"mknet/spec/endpoint"
)

// The stubs of the first hop go to tcx (Linux 6.6), which needs no qdisc, in two cases. A TAP's
// qdiscs belong to its VMM. And the kernel stops a running link for a moment to add a clsact, while
// an upgrade must lose no packet. Other new links get filters, because tcx waits for RCU.

// prefersTCX returns true for a stub whose hook has no filters, or a foreign one first. tcx runs
// before all filters, so it does not suit a link on which a program of clone.c must run first.
func (o *Object) prefersTCX(filters []netlink.Filter) bool {
	return o.isFirstHop() && !hasGuestFilters(*o.ep) && (len(filters) == 0 || filters[0].Attrs().Handle != filterHandle)
}

// needsTCX returns true if the stub can and should go to tcx.
func (o *Object) needsTCX(s nsHandle, l netlink.Link) (bool, error) {
	if !o.isFirstHop() || l.Attrs().Flags&net.FlagUp == 0 && o.ep.Mode.Wiring() != endpoint.ByTAP {
		return false, nil
	}
	list, err := netns.Dump(func() ([]netlink.Filter, error) { return s.route.FilterList(l, hooks[o.hook()]) })
	if err != nil || !o.prefersTCX(list) {
		return false, err
	}
	_, supported, err := o.queryTCX(s, l)
	return supported, err
}

func (o *Object) tcxHook() ebpf.AttachType {
	if o.Value == toChild {
		return ebpf.AttachTCXEgress
	}
	return ebpf.AttachTCXIngress
}

func (o *Object) queryTCX(s nsHandle, l netlink.Link) (list []link.AttachedProgram, supported bool, err error) {
	err = s.do(func() error {
		result, err := link.QueryPrograms(link.QueryOptions{Target: l.Attrs().Index, Attach: o.tcxHook()})
		if supported = err == nil; supported {
			list = result.Programs
		}
		return unless(ebpf.ErrNotSupported, unless(unix.EINVAL, err))
	})
	return list, supported, err
}

// stubAtTCX returns our stub, or nil. Close it. current is true if it jumps into today's map.
func (o *Object) stubAtTCX(s nsHandle, l netlink.Link) (_ *ebpf.Program, current bool, _ error) {
	list, _, err := o.queryTCX(s, l)
	for _, attached := range list {
		p, err := ebpf.NewProgramFromID(attached.ID)
		if err != nil {
			return nil, false, err
		}
		info, err := p.Info()
		if err == nil && info.Name == o.programName() {
			maps, _ := info.MapIDs()
			return p, slices.Contains(maps, o.host.jumps.Load().id), nil
		}
		if err := errors.Join(err, p.Close()); err != nil {
			return nil, false, err
		}
	}
	return nil, false, err
}

func (o *Object) attachAtTCX(s nsHandle, l netlink.Link, stub *ebpf.Program) error {
	old, _, err := o.stubAtTCX(s, l)
	if err != nil {
		return err
	}
	anchor := link.Head()
	if old != nil {
		defer old.Close()
		anchor = link.ReplaceProgram(old)
	}
	return s.do(func() error {
		return link.RawAttachProgram(link.RawAttachProgramOptions{Target: l.Attrs().Index, Attach: o.tcxHook(), Program: stub, Anchor: anchor})
	})
}

func (o *Object) isAtTCX(s nsHandle, l netlink.Link) (bool, error) {
	stub, current, err := o.stubAtTCX(s, l)
	if stub != nil {
		defer stub.Close()
	}
	return current, err
}
