package links

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
	"mknet/internal/linux/nlio"
	"mknet/spec/endpoint"
)

// statsDropsAt is the place of drops in struct tc_stats.
const statsDropsAt = 12

// hasFairQueue is set once the kernel has accepted an fq_codel. From then on, a limit without one has a fault.
var hasFairQueue atomic.Bool

// Limits returns the qdiscs of an endpoint's bandwidth limit. For ns, see Devices.
func (h *Host) Limits(ep endpoint.Endpoint, ns *netns.Namespace) []*Object {
	var p Plan
	p.addBandwidth(ep)
	return h.objects(ep, ns, p.Devices)
}

// LiftLimits removes the qdiscs that an endpoint has now, but not with its next record.
func (h *Host) LiftLimits(ctx context.Context, now, next endpoint.Endpoint, ns *netns.Namespace) error {
	kept := h.Limits(next, ns)
	for _, o := range h.Limits(now, ns) {
		if slices.ContainsFunc(kept, func(k *Object) bool { return k.Where == o.Where }) {
			continue
		}
		if err := o.run(ctx, o.removeQdisc); err != nil {
			return fmt.Errorf("remove the qdisc of %s: %w", o.Link, err)
		}
	}
	return nil
}

func (o *Object) removeQdisc(s nsHandle) error {
	l, err := o.device(s)
	if err != nil || l == nil {
		return err
	}
	have, err := readQdisc(s, l, netlink.HANDLE_ROOT)
	if err != nil || have == nil || have.Attrs().Handle != tbfHandle {
		return err
	}
	return s.route.QdiscDel(&netlink.GenericQdisc{QdiscAttrs: *have.Attrs(), QdiscType: have.Type()})
}

// readQdisc returns the qdisc below a parent, or nil for the kernel's default one (handle 0).
// The library could only list the qdiscs of all links.
func readQdisc(s nsHandle, l netlink.Link, parent uint32) (netlink.Qdisc, error) {
	index := l.Attrs().Index
	_, link, err := s.describeLink(linkRequest(index))
	if kind := nlio.Attrs(link).Get(unix.IFLA_QDISC).Text(); kind == "" || kind == "noop" {
		return nil, err // the kernel does not describe the qdisc of a link that was never up
	}
	reply, err := s.describeQdisc(index, parent)
	if reply == nil {
		return nil, err
	}
	attrs := netlink.QdiscAttrs{LinkIndex: index, Parent: parent, Handle: nl.DeserializeTcMsg(reply).Handle}
	body := nlio.Behind(reply, nl.SizeofTcMsg)
	if stats := body.Get(nl.TCA_STATS); len(stats) >= statsDropsAt+4 {
		attrs.Statistics = &netlink.QdiscStatistics{
			Queue: &netlink.GnetStatsQueue{Drops: binary.NativeEndian.Uint32(stats[statsDropsAt:])},
		}
	}
	kind := body.Get(nl.TCA_KIND).Text()
	options := body.Get(nl.TCA_OPTIONS)
	parameters := options.Get(nl.TCA_TBF_PARMS)
	if kind != "tbf" || len(parameters) < nl.SizeofTcTbfQopt {
		return &netlink.GenericQdisc{QdiscAttrs: attrs, QdiscType: kind}, nil
	}
	p := nl.DeserializeTcTbfQopt(parameters)
	tbf := &netlink.Tbf{QdiscAttrs: attrs, Rate: uint64(p.Rate.Rate), Limit: p.Limit, Buffer: p.Buffer}
	if rate := options.Get(nl.TCA_TBF_RATE64); len(rate) == 8 {
		tbf.Rate = binary.NativeEndian.Uint64(rate)
	}
	return tbf, nil
}

// describeQdisc returns the kernel's message about a qdisc, or nil for a default one.
func (s nsHandle) describeQdisc(index int, parent uint32) ([]byte, error) {
	req := nl.NewNetlinkRequest(unix.RTM_GETQDISC, unix.NLM_F_ECHO|unix.NLM_F_ACK)
	req.AddData(&nl.TcMsg{Ifindex: int32(index), Parent: parent})
	reply, err := s.get(req, unix.RTM_NEWQDISC)
	if err != nil {
		return nil, fmt.Errorf("read the queueing discipline: %w", err)
	}
	if reply == nil || nl.DeserializeTcMsg(reply).Handle == 0 {
		return nil, nil
	}
	return reply, nil
}

// deadQueue returns another program's dead qdisc on our link. The probe ends before that queue. A tbf does not
// count, because a bandwidth limit must stay.
func (o *Object) deadQueue(s nsHandle, l netlink.Link) (netlink.Qdisc, error) {
	if o.inPod() || o.onBorrowed() {
		return nil, nil
	}
	dead, err := DeadQueue(s.route, l)
	if dead == nil || dead.Type() == "tbf" {
		return nil, err
	}
	return dead, nil
}

// DeadQueue returns the root qdisc of a link, if it has dropped packets and has never passed one.
func DeadQueue(route *netns.Route, l netlink.Link) (netlink.Qdisc, error) {
	const dropsAt = 12 // in struct tc_stats, behind bytes and packets
	const fewDrops = 5 // a lossy queue may drop the first packets by chance
	reply, err := nsHandle{route: route}.describeQdisc(l.Attrs().Index, netlink.HANDLE_ROOT)
	if reply == nil {
		return nil, unless(unix.EINVAL, err) // a link without a carrier may still have the qdisc noop
	}
	body := nlio.Behind(reply, nl.SizeofTcMsg)
	kind, stats := body.Get(nl.TCA_KIND).Text(), body.Get(nl.TCA_STATS)
	if len(stats) < dropsAt+4 {
		return nil, nil
	}
	if binary.NativeEndian.Uint64(stats) > 0 || binary.NativeEndian.Uint32(stats[dropsAt:]) < fewDrops {
		return nil, nil
	}
	attrs := netlink.QdiscAttrs{LinkIndex: l.Attrs().Index, Parent: netlink.HANDLE_ROOT}
	return &netlink.GenericQdisc{QdiscAttrs: attrs, QdiscType: kind}, nil
}

func (o *Object) removeDeadQueue(s nsHandle, l netlink.Link) error {
	dead, err := o.deadQueue(s, l)
	if dead == nil {
		return err
	}
	return s.route.QdiscDel(dead)
}

func ensureQdisc(o *Object, s nsHandle, l netlink.Link) error {
	have, err := readQdisc(s, l, netlink.HANDLE_ROOT)
	if err != nil {
		return err
	}
	if have != nil && have.Attrs().Handle != tbfHandle {
		return fmt.Errorf("%s has a %s of its own: %w", o.Link, have.Type(), ErrForeign)
	}
	if err := s.route.QdiscReplace(o.tbf(l)); err != nil {
		return fmt.Errorf("set (modprobe sch_tbf): %w", err)
	}
	err = s.route.QdiscReplace(o.fairQueue(l))
	if errors.Is(err, unix.ENOENT) { // the kernel has no fq_codel, so the tbf keeps its own FIFO
		return nil
	}
	if err != nil {
		return fmt.Errorf("set the fq_codel: %w", err)
	}
	hasFairQueue.Store(true)
	return nil
}

func checkQdisc(o *Object, s nsHandle, l netlink.Link) ([]problem, error) {
	have, err := readQdisc(s, l, netlink.HANDLE_ROOT)
	if err != nil {
		return nil, err
	}
	if have == nil {
		return missingObject(), nil
	}
	want := o.tbf(l)
	tbf, ok := have.(*netlink.Tbf)
	if !ok || have.Attrs().Handle != want.Handle {
		return differs("is a %s, want a tbf", have.Type()), nil
	}
	if tbf.Rate != want.Rate || tbf.Buffer != want.Buffer || tbf.Limit != want.Limit {
		const format = "rate is %d bit/s, want %d bit/s with burst %d bit"
		return differs(format, tbf.Rate*8, want.Rate*8, o.burstBits()), nil
	}
	if !hasFairQueue.Load() {
		return nil, nil
	}
	queue, err := readQdisc(s, l, tbfClass)
	if err == nil && (queue == nil || queue.Type() != "fq_codel") {
		return []problem{{endpoint.Differs, "has no fq_codel"}}, nil
	}
	return nil, err
}
