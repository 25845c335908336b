package links

import (
	"errors"
	"fmt"
	"net"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
)

// deviceAddress returns addr if the device has it, else the device's first address, or
// the zero prefix. An ioctl, because netlink would list the addresses of all devices.
func (s nsHandle) deviceAddress(link string, addr netip.Addr) (have netip.Prefix, err error) {
	read := func(fd int) (err error) { have, err = addressByIoctl(fd, link, addr); return err }
	if s.ns != nil {
		err = s.ns.InetSocket(read)
		return have, err
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return have, fmt.Errorf("open a socket: %w", err)
	}
	defer unix.Close(fd)
	return addressByIoctl(fd, link, addr)
}

func addressByIoctl(fd int, link string, addr netip.Addr) (netip.Prefix, error) {
	fail := func(err error) (netip.Prefix, error) {
		return netip.Prefix{}, fmt.Errorf("read the address of %s: %w", link, err)
	}
	req, err := unix.NewIfreq(link)
	if err != nil {
		return fail(err)
	}
	if err := req.SetInet4Addr(addr.AsSlice()); err != nil {
		return fail(err)
	}
	err = unix.IoctlIfreq(fd, unix.SIOCGIFADDR, req)
	if errors.Is(err, unix.EADDRNOTAVAIL) {
		return netip.Prefix{}, nil
	}
	if err != nil {
		return fail(err)
	}
	found, _ := req.Inet4Addr()
	addr, _ = netip.AddrFromSlice(found)
	if err := unix.IoctlIfreq(fd, unix.SIOCGIFNETMASK, req); err != nil { // the netmask of the same address
		return fail(err)
	}
	mask, _ := req.Inet4Addr()
	bits, _ := net.IPMask(mask).Size()
	return netip.PrefixFrom(addr, bits), nil
}

func ensureAddress(o *Object, s nsHandle, l netlink.Link) error {
	addr := &netlink.Addr{IPNet: ipnet.From(o.Prefix)}
	if o.NoPrefixRoute {
		addr.Flags = unix.IFA_F_NOPREFIXROUTE
	}
	if o.Prefix.Addr().Is6() { // no other machine is on the link, and the test would take a second
		addr.Flags |= unix.IFA_F_NODAD
	}
	err := s.route.AddrAdd(l, addr)
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("add: %w", err)
	}
	return o.restoreDefaults(s)
}

func checkAddress(o *Object, s nsHandle, l netlink.Link) (problems []problem, err error) {
	var have netip.Prefix
	if addr := o.Prefix.Addr(); addr.Is6() {
		have, err = s.address6(l, addr)
	} else {
		have, err = s.deviceAddress(o.Link, addr)
	}
	if have != o.Prefix {
		return missingObject(), err
	}
	if o.Where == inNS && !o.inPod() {
		return o.checkDefaultRoutes(s, l)
	}
	return nil, err
}

func addrOf(ip net.IP) netip.Addr {
	addr, _ := netip.AddrFromSlice(ip)
	return addr.Unmap()
}
