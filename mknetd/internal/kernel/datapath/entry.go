package datapath

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/cilium/ebpf"
	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/mknetd/internal/kernel/datapath/bpf"
	"mknet/mknetd/internal/kernel/datapath/pins"
	"mknet/spec/endpoint"
)

// entry is an endpoint in the maps meters, counts, attachments, endpoints and endpoints6.
type entry struct {
	d  *Datapath
	ep endpoint.Endpoint
}

// want returns the correct values for the maps.
func (e *entry) want(l netlink.Link) (key uint32, v bpf.ProgramEndpoint, at bpf.ProgramAttachment) {
	key = bpf.Address(e.ep.Address)
	at.Addr = key
	copy(at.Name[:len(at.Name)-1], e.ep.HostLink)
	network, networkFlags := isolation(e.ep)
	v = bpf.ProgramEndpoint{
		Ifindex: uint32(l.Attrs().Index),
		Mtu:     uint16(e.ep.MTUBytes),
		PodMac:  e.ep.PodMAC(),
		HostMac: e.ep.Generation.HostMAC(),
		Gateway: bpf.Address(e.ep.Gateway),
		Flags:   e.d.cfg.Guard.flags(e.ep) | networkFlags,
		Network: network,
		Id:      Identity(e.ep.Generation),
	}
	if e.d.isShaped(l.Attrs().Index) {
		v.Flags |= flagShaped | flagStackOnly
	}
	if !e.ep.Mode.IsPod() || e.ep.Bandwidth != nil {
		// Shaping works only if packets pass the queueing discipline.
		v.Flags |= flagStackOnly
	}
	if !e.ep.Mode.IsPod() || e.d.cfg.PassOther {
		v.Flags |= flagPassOther
	}
	if e.ep.DualStack() {
		v.Flags |= flagIPv6
		at.Addr6 = bpf.WholeAddress(e.ep.IPv6.Address)
	}
	return key, v, at
}

func (e *entry) ensure(l netlink.Link) error {
	if e.ep.Mode.IsPod() {
		if err := e.d.pins.Need(pins.Pods); err != nil {
			return err
		}
	}
	key, v, at := e.want(l)
	var have bpf.ProgramEndpoint
	found, err := lookup(e.d.objects.Endpoints, key, &have)
	if err == nil && found && have.Id != v.Id {
		err = e.d.forget(key, have) // the address belonged to an earlier endpoint
	}
	if err != nil {
		return err
	}
	if err := e.d.cfg.Guard.ensureLink(e.d.links, l); err != nil {
		return err
	}
	if err := e.ensureMeter(); err != nil {
		return err
	}
	zero := make([]bpf.ProgramCounters, ebpf.MustPossibleCPU())
	if err := e.d.objects.Counts.Update(key, zero, ebpf.UpdateNoExist); err != nil && !errors.Is(err, ebpf.ErrKeyExist) {
		return fmt.Errorf("map counts: %w", err)
	}
	if err := e.d.objects.Attachments.Put(v.Ifindex, at); err != nil {
		return fmt.Errorf("map attachments: %w", err)
	}
	if err := e.d.objects.Endpoints.Put(key, v); err != nil {
		return fmt.Errorf("map endpoints: %w", err)
	}
	if e.ep.DualStack() { // last, because forget finds it by the entry in attachments
		if err := e.d.objects.Endpoints6.Put(at.Addr6, key); err != nil {
			return fmt.Errorf("map endpoints6: %w", err)
		}
	}
	return nil
}

func (e *entry) check(l netlink.Link) (problem, error) {
	key, v, at := e.want(l)
	var have bpf.ProgramEndpoint
	var haveAt bpf.ProgramAttachment
	found, err := lookup(e.d.objects.Endpoints, key, &have)
	if err != nil {
		return problem{}, err
	}
	foundAt, err := lookup(e.d.objects.Attachments, v.Ifindex, &haveAt)
	switch {
	case err != nil:
		return problem{}, err
	case !found:
		return problem{endpoint.Missing, "missing"}, nil
	case have != v:
		return problem{endpoint.Differs, fmt.Sprintf("is %+v, want %+v", have, v)}, nil
	case !foundAt:
		text := fmt.Sprintf("link %s (%d) is not in map attachments", e.ep.HostLink, v.Ifindex)
		return problem{endpoint.Missing, text}, nil
	case haveAt != at:
		text := fmt.Sprintf("link %d is that of %s in map attachments", v.Ifindex, bpf.AddrOf(haveAt.Addr))
		return problem{endpoint.Differs, text}, nil
	case !e.ep.DualStack():
		return problem{}, nil
	}
	var key6 uint32
	if _, err := lookup(e.d.objects.Endpoints6, at.Addr6, &key6); err != nil || key6 == key {
		return problem{}, err
	}
	return problem{endpoint.Differs, fmt.Sprintf("%s is not its address in map endpoints6", e.ep.IPv6.Address)}, nil
}

// remove removes the endpoint, unless a new endpoint has the address already.
func (e *entry) remove() error {
	key := bpf.Address(e.ep.Address)
	var have bpf.ProgramEndpoint
	found, err := lookup(e.d.objects.Endpoints, key, &have)
	if err == nil && !found { // an earlier Ensure or Remove was interrupted
		have.Ifindex, err = e.d.indexOf(e.ep.HostLink, key)
	}
	if err != nil || found && have.Id != Identity(e.ep.Generation) {
		return err
	}
	return e.d.forget(key, have)
}

// indexOf searches map attachments for the link's index. The link itself may be gone.
// The result is 0 if the map does not have it.
func (d *Datapath) indexOf(name string, key uint32) (uint32, error) {
	var index uint32
	var at bpf.ProgramAttachment
	it := d.objects.Attachments.Iterate()
	for it.Next(&index, &at) {
		if linkName(&at) == name && at.Addr == key {
			return index, nil
		}
	}
	if err := it.Err(); err != nil {
		return 0, fmt.Errorf("map attachments: %w", err)
	}
	return 0, nil
}

// forget removes an address from the maps. It removes the entry in endpoints last, so
// that a retry finds the rest.
func (d *Datapath) forget(key uint32, v bpf.ProgramEndpoint) error {
	var at bpf.ProgramAttachment
	found, err := lookup(d.objects.Attachments, v.Ifindex, &at)
	if err == nil && found && at.Addr == key {
		if err := d.forget6(key, at.Addr6); err != nil {
			return fmt.Errorf("map endpoints6: %w", err)
		}
		err = remove(d.objects.Attachments, v.Ifindex)
	}
	if err != nil {
		return fmt.Errorf("map attachments: %w", err)
	}
	if err := d.dropCounts(key); err != nil {
		return fmt.Errorf("map counts: %w", err)
	}
	if err := remove(d.objects.Meters, key); err != nil {
		return fmt.Errorf("map meters: %w", err)
	}
	if err := remove(d.objects.Endpoints, key); err != nil {
		return fmt.Errorf("map endpoints: %w", err)
	}
	return nil
}

// forget6 removes an IPv6 address, unless another endpoint has it already.
func (d *Datapath) forget6(key uint32, a bpf.ProgramAddress) error {
	if a == (bpf.ProgramAddress{}) {
		return nil
	}
	var owner uint32
	if _, err := lookup(d.objects.Endpoints6, a, &owner); err != nil || owner != key {
		return err
	}
	return remove(d.objects.Endpoints6, a)
}

// lookup reads a value and returns false if the key or the map does not exist.
func lookup(m *ebpf.Map, key, value any) (bool, error) {
	if m == nil {
		return false, nil
	}
	err := m.Lookup(key, value)
	if errors.Is(err, ebpf.ErrKeyNotExist) {
		return false, nil
	}
	return err == nil, err
}

// remove deletes a key, if it and the map exist.
func remove(m *ebpf.Map, key any) error {
	if m == nil {
		return nil
	}
	if err := m.Delete(key); err != nil && !errors.Is(err, ebpf.ErrKeyNotExist) {
		return err
	}
	return nil
}

// Flags of an endpoint.
const (
	flagShaped    = uint16(bpf.ProgramEndpointFlagEP_SHAPED)
	flagStackOnly = uint16(bpf.ProgramEndpointFlagEP_STACK_ONLY)
	flagPassOther = uint16(bpf.ProgramEndpointFlagEP_PASS_OTHER)
	flagIPv6      = uint16(bpf.ProgramEndpointFlagEP_IPV6)
	flagGuarded   = uint16(bpf.ProgramEndpointFlagEP_GUARDED)
	flagChild     = uint16(bpf.ProgramEndpointFlagEP_CHILD)
	flagNoHost    = uint16(bpf.ProgramEndpointFlagEP_NO_HOST)
	flagRouted    = uint16(bpf.ProgramEndpointFlagEP_ROUTED)
	flagClone     = uint16(bpf.ProgramEndpointFlagEP_CLONE)
	flagTrusted   = uint16(bpf.ProgramEndpointFlagEP_TRUSTED)
	flagJob       = uint16(bpf.ProgramEndpointFlagEP_JOB)
	flagRouted6   = uint16(bpf.ProgramEndpointFlagEP_ROUTED6)
)

func linkName(v *bpf.ProgramAttachment) string { return unix.ByteSliceToString(v.Name[:]) }

// Identity distinguishes endpoints that had the same address one after the other.
func Identity(g endpoint.Generation) uint64 { return binary.BigEndian.Uint64(g[:8]) }
