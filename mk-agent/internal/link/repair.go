package link

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/nldump"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

// Repairs is the result of Repair.
type Repairs struct {
	Changes []string // a phrase for each
	Outage  bool     // IPv4 did not work before
	// Tunnelled is true if the default route of a VPN stands in for ours. The kernel announces
	// nothing if that route goes with its device, so call Repair again from time to time.
	Tunnelled bool
	NoIPv6    error // why the link has lost IPv6; IPv4 works

	gatewayUsed bool // in either family: a VPN that reaches its server by IPv4 may carry IPv6 too
}

// Repair puts back the parts of cfg that are missing. Unlike Configure it removes nothing: other
// addresses and routes belong to the child's programs.
func (d *Device) Repair(cfg pump.LinkConfig) (Repairs, error) {
	var r Repairs
	restoreRoute := func(l netlink.Link, cfg pump.LinkConfig) (string, error) { return d.restoreRoute(l, cfg, &r) }
	mtu, err := d.apply(cfg, d.ensureMTU)
	if len(mtu) > 0 { // below 1280 bytes the kernel forgets the IPv6 settings of a link
		_, err = d.apply(cfg, d.ensureNoIPv6)
	}
	if err != nil {
		return r, err
	}
	changes, err := d.apply(cfg, d.restoreAddress, d.ensureUp, restoreRoute)
	r.Changes = append(mtu, changes...)
	r.Outage = len(changes) > 0
	if err != nil || !cfg.Address6.IsValid() {
		return r, err
	}
	cfg.Address, cfg.Gateway = cfg.Address6, cfg.Gateway6
	changes, r.NoIPv6 = d.apply(cfg, d.restoreAddress, restoreRoute)
	r.Changes = append(r.Changes, changes...)
	return r, nil
}

// HasAddresses reports whether an earlier agent has configured the device with the addresses of cfg.
func (d *Device) HasAddresses(cfg pump.LinkConfig) bool {
	l := &netlink.Device{LinkAttrs: netlink.LinkAttrs{Index: d.index}}
	addresses, err := nldump.Retry(func() ([]netlink.Addr, error) { return d.handle.AddrList(l, netlink.FAMILY_ALL) })
	has := func(want netip.Prefix) bool {
		return slices.ContainsFunc(addresses, func(a netlink.Addr) bool { return a.IPNet.String() == want.String() })
	}
	if err != nil || !has(cfg.Address) {
		return false
	}
	if cfg.Address6.IsValid() {
		return has(cfg.Address6)
	}
	return !slices.ContainsFunc(addresses, func(a netlink.Addr) bool { return a.IP.To4() == nil })
}

func (d *Device) restoreAddress(l netlink.Link, cfg pump.LinkConfig) (string, error) {
	err := d.addAddress(l, cfg)
	if errors.Is(err, unix.EACCES) { // IPv6 is turned off
		if _, err := d.ensureIPv6(l, cfg); err != nil {
			return "", err
		}
		err = d.addAddress(l, cfg)
	}
	if errors.Is(err, unix.EEXIST) { // cheaper than a dump, which has the addresses of all links
		return "", nil
	}
	if err != nil {
		return "", err
	}
	return "address " + cfg.Address.String(), nil
}

// restoreRoute adds the default route, unless the device has one, or a VPN has replaced it. A VPN
// shows by a route through our gateway to its server, and by a default route that leads to another
// device or, as a kill switch, nowhere.
func (d *Device) restoreRoute(l netlink.Link, cfg pump.LinkConfig, r *Repairs) (string, error) {
	routes, err := nldump.Retry(func() (routeSummary, error) { return d.summarizeRoutes(family(cfg)) })
	if err != nil {
		return "", fmt.Errorf("list routes: %w", err)
	}
	r.gatewayUsed = r.gatewayUsed || routes.gatewayUsed
	if slices.ContainsFunc(routes.defaults, d.carries) {
		return "", nil
	}
	if r.gatewayUsed && slices.ContainsFunc(routes.defaults, d.foreign) {
		r.Tunnelled = true
		return "", nil
	}
	if err := d.addDefault(l, cfg, routes.defaults); err != nil {
		return "", err
	}
	return "default by " + cfg.Gateway.String(), nil
}

// routeSummary has the few facts that a repair needs. A child may have a million routes.
type routeSummary struct {
	defaults    []netlink.Route // of the main table
	gatewayUsed bool            // another route, of any table, leads through our gateway
}

func (d *Device) summarizeRoutes(family int) (routeSummary, error) {
	var s routeSummary
	allTables := &netlink.Route{Table: unix.RT_TABLE_UNSPEC}
	err := d.handle.RouteListFilteredIter(family, allTables, netlink.RT_FILTER_TABLE, func(r netlink.Route) bool {
		switch {
		case r.Table == unix.RT_TABLE_MAIN && isDefault(r):
			s.defaults = append(s.defaults, r)
		case r.LinkIndex == d.index && r.Gw != nil:
			s.gatewayUsed = true
		}
		return true
	})
	return s, err
}

// carries reports whether r leads through this device. A TUN has no neighbours, so the gateway
// does not matter.
func (d *Device) carries(r netlink.Route) bool {
	ours := func(hop *netlink.NexthopInfo) bool { return hop.LinkIndex == d.index }
	return r.LinkIndex == d.index || slices.ContainsFunc(r.MultiPath, ours)
}

// foreign reports whether r leads through no attachment.
func (d *Device) foreign(r netlink.Route) bool {
	l, err := d.handle.LinkByIndex(r.LinkIndex)
	return err != nil || !strings.HasPrefix(l.Attrs().Name, endpoint.ChildLink)
}

// restoreKernelRoutes adds the routes that the kernel makes with an IPv4 address. `ip route flush`
// removes them too, and then the gateway is unreachable.
func (d *Device) restoreKernelRoutes(cfg pump.LinkConfig) error {
	own := cfg.Address.Addr()
	if !own.Is4() {
		return nil
	}
	subnet := netlink.Route{Dst: ipnet.From(cfg.Address.Masked()), Scope: netlink.SCOPE_LINK}
	local := netlink.Route{
		Dst: ipnet.From(netip.PrefixFrom(own, own.BitLen())), Scope: netlink.SCOPE_HOST,
		Table: unix.RT_TABLE_LOCAL, Type: unix.RTN_LOCAL,
	}
	for _, r := range []netlink.Route{local, subnet} {
		r.LinkIndex = d.index
		r.Src = own.AsSlice()
		r.Protocol = unix.RTPROT_KERNEL
		if err := d.handle.RouteAdd(&r); err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("add route to %s: %w", r.Dst, err)
		}
	}
	return nil
}
