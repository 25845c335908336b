package links

import (
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	"github.com/vishvananda/netlink"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/tc"
	"mknet/spec/endpoint"
)

// Each filter has a program of its own, with the endpoint's values as constants. So it
// needs no pins, works while mknetd is stopped, and goes with its device.

func (o *Object) on(s nsHandle, l netlink.Link) tc.Hook {
	return tc.Hook{Route: s.route, Link: l, Egress: o.hook() == "egress", Ours: []string{o.programName()}}
}

// target returns the index to which a filter sends. Without a device it is 0, and the kernel
// drops the frames.
func (o *Object) target(s nsHandle) (int, error) {
	if o.Peer == "" {
		return 0, nil
	}
	peer := *o
	peer.Link = o.Peer
	to, err := peer.device(s)
	if to == nil {
		return 0, err
	}
	return to.Attrs().Index, nil
}

// filterName has a relay's target, because a device can come back with another index.
func (o *Object) filterName(target int) string {
	name := "mknet-" + o.Value + "-" + o.ep.Generation.Short()
	switch o.Value {
	case relay:
		return fmt.Sprintf("%s-to-%d", name, target)
	case fromChild, toChild:
		return fmt.Sprintf("%s-to-%d-map-%d", name, target, o.host.jumps.Load().id)
	case fromClone, toClone, fromGuest, toGuest:
		return name + "-" + bpf.CloneBuild() // so running guests get the programs of a new build
	}
	return name
}

func ensureFilter(o *Object, s nsHandle, l netlink.Link) error {
	target, err := o.target(s)
	if err != nil {
		return err
	}
	program, err := o.loadProgram(target)
	if err != nil {
		return fmt.Errorf("load the eBPF program: %w", err)
	}
	defer program.Close()
	if tcx, err := o.needsTCX(s, l); err != nil {
		return err
	} else if tcx {
		return s.do(func() error { return o.on(s, l).SetTCX(program) })
	}
	if err := s.route.QdiscReplace(tc.Clsact(l)); err != nil {
		return fmt.Errorf("add a clsact qdisc: %w", err)
	}
	return o.on(s, l).SetFilter(o.priority(), o.filterName(target), program)
}

func checkFilter(o *Object, s nsHandle, l netlink.Link) ([]problem, error) {
	target, err := o.target(s)
	if err != nil {
		return nil, err
	}
	list, err := o.on(s, l).Filters()
	if err != nil {
		return nil, err
	}
	if o.prefersTCX(list) {
		if attached, err := o.isAtTCX(s, l); attached || err != nil {
			return nil, err
		}
	}
	for _, filter := range list {
		switch f, isBPF := filter.(*netlink.BpfFilter); {
		case !isBPF || f.Handle != tc.Handle:
			if filter.Attrs().Priority > o.priority() { // ours would stand before it
				return missingObject(), nil
			}
			return []problem{{endpoint.Foreign, "another filter runs first: remove it, or give it priority 3 or more"}}, nil
		case f.Priority != o.priority(): // our other one
		case f.Name != o.filterName(target):
			return differs("is %s, want %s", f.Name, o.filterName(target)), nil
		default:
			return nil, nil
		}
	}
	return missingObject(), nil
}

func (o *Object) programName() string { return "mknet_" + o.Value }

func (o *Object) loadProgram(target int) (*ebpf.Program, error) {
	var body asm.Instructions
	switch o.Value {
	case closed:
		body = asm.Instructions{asm.Mov.Imm(asm.R0, int32(netlink.TC_ACT_SHOT))}
	case relay:
		body = asm.Instructions{asm.Mov.Imm(asm.R1, int32(target)), asm.Mov.Imm(asm.R2, 0), asm.FnRedirect.Call()}
	case fromChild, toChild:
		body = o.jumpToFirstHop(target)
	default:
		return o.loadTranslator()
	}
	return ebpf.NewProgram(&ebpf.ProgramSpec{Name: o.programName(), Type: ebpf.SchedCLS, License: "Dual BSD/GPL", Instructions: append(body, asm.Return())})
}

func (o *Object) loadTranslator() (*ebpf.Program, error) {
	spec, err := bpf.LoadClone()
	if err != nil {
		return nil, err
	}
	g := o.ep.GuestView()
	values := map[string]any{
		"inner": g.Address.Addr().As4(), "inner_gateway": g.Gateway.As4(), "gateway_mac": [6]byte(g.GatewayMAC),
		"outer": o.ep.Address.As4(), "outer_gateway": o.ep.Gateway.As4(),
	}
	if o.ep.DualStack() {
		values["inner6"], values["outer6"] = g.Address6.Addr().As16(), o.ep.IPv6.Address.As16()
	}
	for name, value := range values {
		if err := spec.Variables[name].Set(value); err != nil {
			return nil, err
		}
	}
	spec.Programs = map[string]*ebpf.ProgramSpec{o.Value: spec.Programs[o.Value]}
	loaded, err := ebpf.NewCollection(spec)
	if err != nil {
		return nil, err
	}
	defer loaded.Close()
	return loaded.DetachProgram(o.Value), nil
}
