package link

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/nldump"
	"mknet/internal/linux/procsys"
	"mknet/spec/endpoint"
	"mknet/spec/pump"
)

// Configure applies cfg to the device, without its IPv6 address, and returns a phrase for each
// change. It removes other addresses and default routes of this device. It leaves other devices
// alone: if one has a default route with our metric, the error names it.
func (d *Device) Configure(cfg pump.LinkConfig) (changes []string, err error) {
	// ensureNoIPv6 comes before the link is up, or the kernel gives it an IPv6 address.
	return d.apply(cfg, d.ensureNoIPv6, d.ensureMTU, d.ensureAddress, d.ensureUp, d.ensureRoute)
}

// addressPatience limits the wait for a new IPv6 address, so that the shim's handshake does not time out.
const addressPatience = 2 * time.Second

// Configure6 adds the IPv6 address and route after Configure, if cfg has them. It waits until the
// kernel accepts packets to the address. IPv4 still works after an error.
func (d *Device) Configure6(cfg pump.LinkConfig) (changes []string, err error) {
	if !cfg.Address6.IsValid() {
		return nil, nil
	}
	cfg.Address, cfg.Gateway = cfg.Address6, cfg.Gateway6
	changes, err = d.apply(cfg, d.ensureIPv6, d.ensureAddress, d.ensureRoute)
	if errors.Is(err, unix.EOPNOTSUPP) || errors.Is(err, unix.EAFNOSUPPORT) {
		err = errors.New("its kernel has no IPv6: build it with CONFIG_IPV6, and boot it without ipv6.disable=1")
	}
	if err != nil { // programs would prefer an address that leads nowhere
		_, _ = d.setDisableIPv6("1")
		return changes, err
	}
	// If the kernel needs longer, the address stays and works later.
	_ = fib.AwaitLocal(d.handle, cfg.Address.Addr(), addressPatience)
	return changes, nil
}

func (d *Device) apply(cfg pump.LinkConfig, steps ...func(netlink.Link, pump.LinkConfig) (string, error)) (changes []string, err error) {
	l, err := d.handle.LinkByIndex(d.index)
	if err != nil {
		return nil, fmt.Errorf("link %s: look up: %w", d.Name, err)
	}
	for _, ensure := range steps {
		change, err := ensure(l, cfg)
		if err != nil {
			return changes, fmt.Errorf("link %s: %w", d.Name, err)
		}
		if change != "" {
			changes = append(changes, change)
		}
	}
	return changes, nil
}

// ensureNoIPv6 keeps the kernel from giving the device an IPv6 address of its own. The address
// generation mode works without /proc too.
func (d *Device) ensureNoIPv6(l netlink.Link, cfg pump.LinkConfig) (string, error) {
	if d.isNIC && cfg.Address6.IsValid() { // neighbour discovery needs a link-local address
		return "", nil
	}
	if err := d.handle.LinkSetIP6AddrGenMode(l, noAddrGen); err != nil && !errors.Is(err, unix.EAFNOSUPPORT) && !errors.Is(err, unix.EOPNOTSUPP) && !errors.Is(err, unix.EINVAL) {
		return "", fmt.Errorf("turn IPv6 address generation off: %w", err)
	}
	if cfg.Address6.IsValid() {
		return "", nil
	}
	return d.setDisableIPv6("1")
}

// ensureIPv6 undoes the ensureNoIPv6 of an earlier session, but respects the child's owner.
func (d *Device) ensureIPv6(netlink.Link, pump.LinkConfig) (string, error) {
	if all, _ := procsys.Read(disableIPv6("all")); all == "1" { // /proc may be missing
		return "", errors.New("the child has turned IPv6 off: set net.ipv6.conf.all.disable_ipv6=0 there")
	}
	return d.setDisableIPv6("0")
}

func disableIPv6(link string) string { return "net/ipv6/conf/" + link + "/disable_ipv6" }

func (d *Device) setDisableIPv6(value string) (string, error) {
	state := "on"
	if value == "1" {
		state = "off"
	}
	differed, err := procsys.Ensure(disableIPv6(d.Name), value)
	if err != nil && !errors.Is(err, unix.EROFS) {
		return "", fmt.Errorf("turn IPv6 %s: %w", state, err)
	}
	if !differed {
		return "", nil
	}
	return "ipv6 " + state, nil
}

// family returns the netlink family of cfg.Address.
func family(cfg pump.LinkConfig) int { return nl.GetIPFamily(cfg.Address.Addr().AsSlice()) }

// noAddrGen is IN6_ADDR_GEN_MODE_NONE, linux/if_link.h.
const noAddrGen = 1

func (d *Device) ensureMTU(l netlink.Link, cfg pump.LinkConfig) (string, error) {
	if l.Attrs().MTU == cfg.MTUBytes {
		return "", nil
	}
	if err := d.handle.LinkSetMTU(l, cfg.MTUBytes); err != nil {
		return "", fmt.Errorf("set mtu %d: %w", cfg.MTUBytes, err)
	}
	return fmt.Sprintf("mtu %d, was %d", cfg.MTUBytes, l.Attrs().MTU), nil
}

func (d *Device) ensureUp(l netlink.Link, _ pump.LinkConfig) (string, error) {
	if l.Attrs().Flags&net.FlagUp != 0 {
		return "", nil
	}
	if err := d.handle.LinkSetUp(l); err != nil {
		return "", fmt.Errorf("set up: %w", err)
	}
	return "up", nil
}

// ensureAddress removes other addresses of the family first. Beside an old address of the
// same subnet ours would be secondary, and the kernel would delete it with the old one.
func (d *Device) ensureAddress(l netlink.Link, cfg pump.LinkConfig) (string, error) {
	have, err := nldump.Retry(func() ([]netlink.Addr, error) { return d.handle.AddrList(l, family(cfg)) })
	if err != nil {
		return "", fmt.Errorf("list addresses: %w", err)
	}
	want, found, removed := cfg.Address.String(), false, ""
	for _, a := range have {
		if d.isNIC && a.IP.IsLinkLocalUnicast() {
			continue
		}
		if a.IPNet.String() == want && a.Flags&unix.IFA_F_SECONDARY == 0 {
			found = true
			continue
		}
		if err := d.handle.AddrDel(l, &a); err != nil && !errors.Is(err, unix.EADDRNOTAVAIL) { // deleted with its primary address
			return "", fmt.Errorf("remove address %s: %w", a.IPNet, err)
		}
		removed = ", was " + a.IPNet.String()
	}
	if found {
		if removed != "" {
			return "address " + want + " alone", nil
		}
		return "", nil
	}
	if err := d.addAddress(l, cfg); err != nil {
		return "", err
	}
	return "address " + want + removed, nil
}

func (d *Device) addAddress(l netlink.Link, cfg pump.LinkConfig) error {
	addr := &netlink.Addr{IPNet: ipnet.From(cfg.Address), Scope: unix.RT_SCOPE_UNIVERSE}
	if cfg.Address.Addr().Is6() {
		addr.Flags = unix.IFA_F_NODAD // programs can bind it at once
	}
	if err := d.handle.AddrAdd(l, addr); err != nil {
		return fmt.Errorf("add address %s: %w", cfg.Address, err)
	}
	return nil
}

// ensureRoute keeps one default route through this device.
func (d *Device) ensureRoute(l netlink.Link, cfg pump.LinkConfig) (string, error) {
	metric := defaultMetric(cfg)
	routes, err := nldump.Retry(func() ([]netlink.Route, error) {
		return d.handle.RouteListFiltered(family(cfg), &netlink.Route{Table: unix.RT_TABLE_MAIN}, netlink.RT_FILTER_TABLE)
	})
	if err != nil {
		return "", fmt.Errorf("list routes: %w", err)
	}
	found, changed := false, ""
	for _, r := range routes {
		if !isDefault(r) || r.LinkIndex != l.Attrs().Index {
			continue
		}
		if gw, ok := netip.AddrFromSlice(r.Gw); ok && gw.Unmap() == cfg.Gateway && r.Priority == metric && !found {
			found = true
			continue
		}
		if err := d.handle.RouteDel(&r); err != nil && !errors.Is(err, unix.ESRCH) {
			return "", fmt.Errorf("remove default route by %s: %w", r.Gw, err)
		}
		changed = ", was by " + r.Gw.String()
	}
	if found {
		return "", nil
	}
	if err := d.addDefault(l, cfg, routes); err != nil {
		return "", err
	}
	return "default by " + cfg.Gateway.String() + changed, nil
}

// addDefault adds our default route. routes has the default routes of the main table.
func (d *Device) addDefault(l netlink.Link, cfg pump.LinkConfig, routes []netlink.Route) error {
	if err := d.restoreKernelRoutes(cfg); err != nil {
		return err
	}
	metric := defaultMetric(cfg)
	route := &netlink.Route{LinkIndex: d.index, Gw: cfg.Gateway.AsSlice(), Priority: metric, Table: unix.RT_TABLE_MAIN}
	if err := d.handle.RouteAdd(route); err != nil {
		return fmt.Errorf("add default route by %s: %w%s", cfg.Gateway, err, d.foreignDefault(routes, l, metric))
	}
	return nil
}

func defaultMetric(cfg pump.LinkConfig) int {
	if cfg.Gateway.Is6() {
		return routeMetric(cfg.Link) + 1024 // IPv6 turns 0 into this
	}
	return routeMetric(cfg.Link)
}

// foreignDefault names another device's default route that blocks ours.
func (d *Device) foreignDefault(routes []netlink.Route, ours netlink.Link, metric int) string {
	for _, r := range routes {
		if !isDefault(r) || r.LinkIndex == ours.Attrs().Index || r.Priority != metric {
			continue
		}
		if r.Type != unix.RTN_UNICAST {
			return " (a default route leads nowhere: remove that, or give it a metric)"
		}
		name := "interface " + strconv.Itoa(r.LinkIndex)
		if l, err := d.handle.LinkByIndex(r.LinkIndex); err == nil {
			name = l.Attrs().Name
		}
		return fmt.Sprintf(" (%s has the default route: remove that, or give it a metric)", name)
	}
	return ""
}

// routeMetric prefers the first attachment: mkn0 has metric 0, mkn1 has 101, ...
func routeMetric(name string) int {
	n, err := strconv.Atoi(strings.TrimPrefix(name, endpoint.ChildLink))
	if err != nil || n == 0 {
		return 0
	}
	return 100 + n
}

// isDefault is also true for a route that leads nowhere, such as "unreachable default".
func isDefault(r netlink.Route) bool {
	if r.Dst == nil {
		return true
	}
	ones, _ := r.Dst.Mask.Size()
	return ones == 0
}
