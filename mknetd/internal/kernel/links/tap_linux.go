package links

import (
	"fmt"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/netns"
	"mknet/spec/endpoint"
)

func ensureTAP(o *Object, s nsHandle, _ netlink.Link) error {
	tap := o.ep.TAP
	return ensureTuntap(o, s, tap.Queues > 1, func(mark func() error) error { return createTAP(tap, mark) })
}

func checkTAP(o *Object, s nsHandle, _ netlink.Link) ([]problem, error) {
	return checkDevice(o, s, "tuntap")
}

// createTAP is tun.Create for a TAP. The VMM sets the offloads when it opens the device.
func createTAP(tap endpoint.TAP, mark func() error) error {
	req, err := unix.NewIfreq(tap.Name)
	if err != nil {
		return err
	}
	req.SetUint16(unix.IFF_TAP | unix.IFF_NO_PI | unix.IFF_VNET_HDR | unix.IFF_TUN_EXCL)
	if tap.Queues > 1 {
		req.SetUint16(req.Uint16() | unix.IFF_MULTI_QUEUE)
	}
	fd, err := unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open /dev/net/tun: %w", err)
	}
	defer unix.Close(fd)
	if err := unix.IoctlIfreq(fd, unix.TUNSETIFF, req); err != nil {
		return fmt.Errorf("create: %w", err)
	}
	if tap.Owner == nil && tap.Group == nil { // the kernel would let every user open it
		tap.Owner = new(uint32)
	}
	for request, id := range map[uint]*uint32{unix.TUNSETOWNER: tap.Owner, unix.TUNSETGROUP: tap.Group} {
		if id == nil {
			continue
		}
		if err := unix.IoctlSetInt(fd, request, int(*id)); err != nil {
			return fmt.Errorf("give it to user or group %d: %w", *id, err)
		}
	}
	if err := mark(); err != nil {
		return err
	}
	return unix.IoctlSetInt(fd, unix.TUNSETPERSIST, 1)
}

// HasCarrier reports whether a VMM has the endpoint's TAP open, or a child drives its
// borrowed device.
func (h *Host) HasCarrier(ep endpoint.Endpoint, ns *netns.Namespace) (up bool, err error) {
	var l netlink.Link
	if ep.Mode.Wiring() == endpoint.ByDevice {
		l, err = h.brief().find(lentName(ep.Generation))
	} else {
		l, err = h.at(inNS, ns).link(ep.ChildLink())
	}
	return l != nil && l.Attrs().RawFlags&unix.IFF_LOWER_UP != 0, err
}
