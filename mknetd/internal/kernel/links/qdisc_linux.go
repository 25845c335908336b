package links

import (
	"encoding/binary"
	"fmt"
	"math"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/nlio"
)

// Settings of the token bucket filter (tc-tbf(8)).
const (
	tbfLatencySeconds = 0.025 // longest delay of a packet, as in CNI's bandwidth plugin
	tbfMinBurst       = 10    // packets
)

// burstBits returns the configured burst, or 10 ms at the full rate. It is at least ten
// packets, because a bucket smaller than a packet passes none.
func (s Step) burstBits() uint64 {
	burst := s.BurstBits
	if burst == 0 {
		burst = s.RateBits / 100
	}
	return max(burst, tbfMinBurst*8*uint64(max(s.MTUBytes, 1)))
}

func (o *Object) tbf(l netlink.Link) *netlink.Tbf {
	rate := max(o.RateBits/8, 1)                            // bytes per second
	burst := uint32(min(o.burstBits()/8, math.MaxUint32/2)) // bytes
	limit := min(float64(rate)*tbfLatencySeconds+float64(burst), math.MaxUint32)
	return &netlink.Tbf{
		QdiscAttrs: netlink.QdiscAttrs{
			LinkIndex: l.Attrs().Index,
			Handle:    netlink.MakeHandle(QdiscMajor, 0),
			Parent:    netlink.HANDLE_ROOT,
		},
		Rate:   rate,
		Limit:  uint32(limit),
		Buffer: netlink.Xmittime(rate, burst),
	}
}

// rootQdisc returns the root qdisc, or nil for the kernel's default one (handle 0).
// The library could only list the qdiscs of all links.
func rootQdisc(s nsHandle, l netlink.Link) (netlink.Qdisc, error) {
	_, link, err := s.describeLink(linkRequest(l.Attrs().Index))
	if kind := nlio.Attrs(link).Get(unix.IFLA_QDISC).Text(); kind == "" || kind == "noop" {
		return nil, err // the kernel does not describe the qdisc of a link that was never up
	}
	req := nl.NewNetlinkRequest(unix.RTM_GETQDISC, unix.NLM_F_ECHO|unix.NLM_F_ACK)
	req.AddData(&nl.TcMsg{Ifindex: int32(l.Attrs().Index), Parent: netlink.HANDLE_ROOT})
	reply, err := s.get(req, unix.RTM_NEWQDISC)
	if err != nil {
		return nil, fmt.Errorf("read the queueing discipline: %w", err)
	}
	if reply == nil || nl.DeserializeTcMsg(reply).Handle == 0 {
		return nil, nil
	}
	attrs, body := netlink.QdiscAttrs{Handle: nl.DeserializeTcMsg(reply).Handle}, nlio.Behind(reply, nl.SizeofTcMsg)
	kind, options := body.Get(nl.TCA_KIND).Text(), body.Get(nl.TCA_OPTIONS)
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

func ensureQdisc(o *Object, s nsHandle, l netlink.Link) error {
	want := o.tbf(l)
	have, err := rootQdisc(s, l)
	if err != nil {
		return err
	}
	if have != nil && have.Attrs().Handle != want.Handle {
		return fmt.Errorf("%s has a %s of its own: %w", o.Link, have.Type(), ErrForeign)
	}
	if err := s.route.QdiscReplace(want); err != nil {
		return fmt.Errorf("set (modprobe sch_tbf): %w", err)
	}
	return nil
}

func checkQdisc(o *Object, s nsHandle, l netlink.Link) ([]string, error) {
	have, err := rootQdisc(s, l)
	if err != nil {
		return nil, err
	}
	if have == nil {
		return []string{"missing"}, nil
	}
	want := o.tbf(l)
	tbf, ok := have.(*netlink.Tbf)
	if !ok || have.Attrs().Handle != want.Handle {
		return []string{fmt.Sprintf("is a %s, want a tbf", have.Type())}, nil
	}
	if tbf.Rate != want.Rate || tbf.Buffer != want.Buffer || tbf.Limit != want.Limit {
		return []string{fmt.Sprintf("rate is %d bit/s, want %d bit/s with burst %d bit", tbf.Rate*8, want.Rate*8, o.burstBits())}, nil
	}
	return nil, nil
}
