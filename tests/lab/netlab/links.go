package netlab

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/ipnet"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

// End is one end of a pair of links.
type End struct {
	NS       *Namespace // nil: the host
	Link     string
	Addr     string // "198.51.100.10/24", may be empty
	MTUBytes int    // 0: the kernel's default

	// Settled skips duplicate address detection. Its end, a second later, is a change of the host.
	Settled bool
}

// Veth makes two connected links, sets them up and adds the addresses. It removes them when
// the test ends.
func Veth(t testing.TB, a, b End) {
	t.Helper()
	suite.Root(t)
	if err := addVeth(a, b); err != nil {
		t.Fatalf("add veth %s with %s: %v", a.Link, b.Link, err)
	}
	t.Cleanup(func() {
		if err := a.NS.within(func() error { return removeLink(a.Link) }); err != nil && !errors.Is(err, os.ErrNotExist) {
			t.Errorf("remove link %s: %v", a.Link, err)
		}
	})
}

func addVeth(a, b End) error {
	if err := a.NS.within(func() error { return makeVeth(a, b) }); err != nil {
		return err
	}
	return errors.Join(a.NS.within(a.raise), b.NS.within(b.raise))
}

func makeVeth(a, b End) error {
	attrs := netlink.NewLinkAttrs()
	attrs.Name, attrs.MTU = a.Link, a.MTUBytes
	pair := &netlink.Veth{LinkAttrs: attrs, PeerName: b.Link, PeerMTU: uint32(b.MTUBytes)}
	if b.NS != nil {
		f, err := os.Open(b.NS.Path())
		if err != nil {
			return err
		}
		defer f.Close()
		pair.PeerNamespace = netlink.NsFd(f.Fd())
	}
	return netlink.LinkAdd(pair)
}

func removeLink(name string) error {
	link, err := netlink.LinkByName(name)
	if errors.As(err, new(netlink.LinkNotFoundError)) {
		return nil
	}
	if err != nil {
		return err
	}
	return netlink.LinkDel(link)
}

func (e End) raise() error {
	link, err := netlink.LinkByName(e.Link)
	if err != nil {
		return err
	}
	if e.Settled {
		err := os.WriteFile("/proc/sys/net/ipv6/conf/"+e.Link+"/dad_transmits", []byte("0"), 0)
		if err != nil && !errors.Is(err, os.ErrNotExist) { // the link may have no IPv6
			return err
		}
	}
	if e.Addr == "" {
		return netlink.LinkSetUp(link)
	}
	prefix, err := netip.ParsePrefix(e.Addr)
	if err != nil {
		return err
	}
	addr := &netlink.Addr{IPNet: ipnet.From(prefix)}
	if prefix.Addr().Is6() {
		addr.Flags = unix.IFA_F_NODAD // else the address is unusable for a second
	}
	if err := netlink.AddrAdd(link, addr); err != nil {
		return fmt.Errorf("add address %s: %w", e.Addr, err)
	}
	if err := netlink.LinkSetUp(link); err != nil || prefix.Addr().Is4() {
		return err
	}
	return fib.AwaitLocal(&netlink.Handle{}, prefix.Addr(), process.Patience)
}

// LinkCounters returns the kernel's counters of a link in the namespace (nil: the host).
func (n *Namespace) LinkCounters(t testing.TB, name string) *netlink.LinkStatistics {
	t.Helper()
	var link netlink.Link
	err := n.within(func() (err error) {
		link, err = netlink.LinkByName(name)
		return err
	})
	if err != nil {
		t.Fatalf("look up link %s: %v", name, err)
	}
	return link.Attrs().Statistics
}

// Route is a route. The kernel chooses the empty fields.
type Route struct{ To, Via, Link, Src string }

// AddRoute adds or replaces a route in the namespace (nil: the host).
func (n *Namespace) AddRoute(t testing.TB, r Route) {
	t.Helper()
	suite.Root(t)
	if err := n.within(r.replace); err != nil {
		t.Fatalf("add route %+v: %v", r, err)
	}
}

func (r Route) replace() error {
	to, err := netip.ParsePrefix(r.To)
	if err != nil {
		return err
	}
	route := netlink.Route{
		Dst: &net.IPNet{IP: to.Addr().AsSlice(), Mask: net.CIDRMask(to.Bits(), to.Addr().BitLen())},
		Gw:  net.ParseIP(r.Via), Src: net.ParseIP(r.Src), Protocol: unix.RTPROT_BOOT,
	}
	if r.Via == "" {
		route.Scope = unix.RT_SCOPE_LINK
	}
	if r.Link != "" {
		link, err := netlink.LinkByName(r.Link)
		if err != nil {
			return err
		}
		route.LinkIndex = link.Attrs().Index
	}
	return netlink.RouteReplace(&route)
}

// within runs f with its thread inside the namespace (nil: the host).
func (n *Namespace) within(f func() error) error {
	if n == nil {
		return f()
	}
	return enter(n.Path(), f)
}
