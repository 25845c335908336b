package datapath

import (
	"cmp"
	"errors"
	"fmt"
	"sync"

	"github.com/vishvananda/netlink"

	"mknet/internal/crash"
	"mknet/mknetd/internal/kernel/links"
	"mknet/mknetd/internal/kernel/tc"
	"mknet/spec/endpoint"
)

var programAttached = crash.New("datapath.program-attached")

// Kinds of faults.
const (
	KindProgram = "bpf-program"
	KindEntry   = "bpf-endpoint"
)

// Ensure attaches the programs to the endpoint's host link and writes the endpoint into
// the maps, or repairs both. Package links makes the link before and brings it up after.
func (d *Datapath) Ensure(ep endpoint.Endpoint) error {
	l, err := links.HostLink(d.links.Handle, ep)
	if err != nil {
		return err
	}
	if l == nil {
		return fmt.Errorf("no link %s", ep.HostLink)
	}
	// The entry comes first: the programs may replace the filter of Block, and policy
	// ignores a link without an entry.
	if err := (&entry{d, ep}).ensure(l); err != nil {
		return err
	}
	for _, a := range d.attachments(ep) {
		if failed := a.ensure(l); failed != nil {
			err = errors.Join(err, fmt.Errorf("program on %s: %w", a.name(), failed))
		}
		programAttached.At(string(a.hook))
	}
	return err
}

// Attach is Ensure for a host link that was just made, and has this index. A link that takes
// a new clsact has no filters, so Attach need not list them.
func (d *Datapath) Attach(ep endpoint.Endpoint, index int) error {
	l, all := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: index}}, d.attachments(ep)
	if all[0].wantsTCX != nil && all[0].wantsTCX() || d.links.QdiscAdd(tc.Clsact(l)) != nil {
		return d.Ensure(ep)
	}
	if err := (&entry{d, ep}).ensure(l); err != nil {
		return err
	}
	for _, a := range all {
		if err := a.replaceFilter(l); err != nil {
			return fmt.Errorf("program on %s: %w", a.name(), err)
		}
		programAttached.At(string(a.hook))
	}
	return nil
}

// problem is the part of an endpoint.Fault that a check finds. The zero value means none.
type problem struct {
	reason endpoint.Reason
	text   string
}

// Check compares programs and maps with the endpoint.
func (d *Datapath) Check(ep endpoint.Endpoint) (faults []endpoint.Fault, err error) {
	add := func(kind, object string, p problem, inspect string) {
		if p.text != "" {
			faults = append(faults, endpoint.Fault{
				Kind: kind, Object: object, Where: endpoint.InHost, Reason: p.reason, Problem: p.text, Inspect: inspect,
			})
		}
	}
	l, holds, err := links.HostLinkWithSysctl(ep, holdSysctl)
	if err != nil {
		return nil, err
	}
	if l == nil {
		add(KindProgram, ep.HostLink, problem{endpoint.Missing, "the link is missing"}, "ip link show "+ep.HostLink)
		return faults, nil
	}
	for _, a := range d.attachments(ep) {
		found, err := a.check(l)
		if err != nil {
			return faults, err
		}
		add(KindProgram, a.name(), found, "tc filter show dev "+a.link+" "+string(a.hook))
	}
	found, err := (&entry{d, ep}).check(l)
	unguarded := problem{endpoint.Differs, d.cfg.Guard.checkLink(ep.HostLink, holds)}
	add(KindEntry, ep.Address.String(), cmp.Or(found, unguarded), d.Inspect("endpoints"))
	return faults, err
}

// Remove removes the endpoint from the maps. The kernel removes the programs together with
// the link, which may be gone already.
func (d *Datapath) Remove(ep endpoint.Endpoint) error { return (&entry{d, ep}).remove() }

// hook is a place on a link for programs.
type hook string

const (
	ingress hook = "ingress" // packets from the workload
	egress  hook = "egress"  // packets to the workload
)

var hooks = []hook{egress, ingress}

// attachment is a program on a link.
type attachment struct {
	d       *Datapath
	link    string
	hook    hook
	program string // name in bpf/datapath.c

	wantsTCX func() bool // nil: the endpoint is no pod
}

func (a *attachment) name() string { return a.link + "-" + string(a.hook) }

func (d *Datapath) attachments(ep endpoint.Endpoint) []*attachment {
	to, from := "to_child", "from_child"
	var tcx func() bool
	if ep.Mode.IsPod() {
		to, from = "to_container", "from_container"
		tcx = sync.OnceValue(func() bool { return d.cfg.TCX != nil && d.cfg.TCX(ep.Network) })
	}
	return []*attachment{{d, ep.HostLink, egress, to, tcx}, {d, ep.HostLink, ingress, from, tcx}}
}
