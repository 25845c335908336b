package links

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/internal/linux/fib"
	"mknet/internal/linux/ipnet"
	"mknet/internal/linux/nldump"
	"mknet/spec/endpoint"
)

// message returns the route for netlink. link is nil for an unreachable route.
func (o *Object) message(link netlink.Link) *netlink.Route {
	r := &netlink.Route{
		Dst:      ipnet.From(o.Prefix),
		Table:    o.table(),
		Priority: int(o.Priority),
		Protocol: Protocol,
		Type:     unix.RTN_UNICAST,
	}
	if o.Via.IsValid() {
		r.Gw = o.Via.AsSlice()
		if o.Where == endpoint.InHost && o.Via.Is4() {
			r.Flags = int(netlink.FLAG_ONLINK) // so that the kernel needs no route to the gateway
		}
	}
	if o.Src.IsValid() {
		r.Src = o.Src.AsSlice()
	}
	if o.Blackhole {
		r.Type = unix.RTN_UNREACHABLE
	}
	if o.OnLink {
		r.Scope = netlink.SCOPE_LINK
	}
	r.MTU, r.AdvMSS = o.MTUBytes, o.MSSBytes
	// If IPv6 forwards, it prefers the device's MTU to one that is not locked.
	r.MTULock = r.MTU != 0 && o.Prefix.Addr().Is6() && o.ep.Mode.IsChild()
	if link != nil {
		r.LinkIndex = link.Attrs().Index
	}
	return r
}

func (o *Object) table() int {
	if o.Table == 0 {
		return unix.RT_TABLE_MAIN
	}
	return int(o.Table)
}

func ensureRoute(o *Object, s nsHandle, link netlink.Link) error {
	want := o.message(link)
	if o.inPod() && o.Prefix.Addr().Is6() {
		return o.explainRoute(appendRoute6(o, s, link), link)
	}
	if o.inPod() { // another interface may have the same destination, and stays first
		return o.explainRoute(unless(unix.EEXIST, s.route.RouteAppend(want)), link)
	}
	// Add, not replace: another program may own an existing route.
	err := s.route.RouteAdd(want)
	if !errors.Is(err, unix.EEXIST) {
		return o.explainRoute(err, link)
	}
	have, err := o.current(s)
	if err != nil {
		return err
	}
	switch {
	case have == nil:
		return fmt.Errorf("there is another route to %s: %w", o.Prefix, ErrForeign)
	case sameRoute(*have, *want):
		return nil
	case !o.ourRoute(*have, link):
		return fmt.Errorf("route %s is in its place: %w", s.describe(*have), ErrForeign)
	}
	return o.explainRoute(s.route.RouteReplace(want), link)
}

// explainRoute adds a hint to an error.
func (o *Object) explainRoute(err error, link netlink.Link) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, unix.ENETDOWN):
		return fmt.Errorf("add: %w (link %s is down)", err, link.Attrs().Name)
	case errors.Is(err, unix.EINVAL) && o.Src.IsValid():
		return fmt.Errorf("add with src %s: %w (is it still an address of this host?)", o.Src, err)
	}
	return fmt.Errorf("add: %w", err)
}

// current returns the existing route for our prefix, or nil. On the host it looks up
// one address, because the table has a route for each endpoint.
func (o *Object) current(s nsHandle) (*netlink.Route, error) {
	if s.ns == nil {
		return s.lookup(o.Prefix.Addr())
	}
	var err error
	if o.routes == nil {
		o.routes, err = s.table(unix.RT_TABLE_UNSPEC)
	}
	for i := range o.routes {
		r := &o.routes[i]
		if r.Table == o.table() && ipnet.Prefix(r.Dst) == o.Prefix && r.Priority == o.metric() && r.Tos == 0 {
			return r, nil
		}
	}
	return nil, err
}

// unless returns err, unless it is the harmless one.
func unless(harmless, err error) error {
	if errors.Is(err, harmless) {
		return nil
	}
	return err
}

// HasAddress reports whether addr is an address of the host now.
func (h *Host) HasAddress(addr netip.Addr) (bool, error) {
	r, err := h.brief().lookup(addr)
	return r != nil && r.Type == unix.RTN_LOCAL, err
}

// lookup returns the route that the kernel would use for addr, or nil.
func (s nsHandle) lookup(addr netip.Addr) (*netlink.Route, error) {
	return fib.Lookup(s.route.Handle, addr)
}

// table returns the routes of a table in a namespace, in both families.
func (s nsHandle) table(table int) ([]netlink.Route, error) {
	return s.routesOf(netlink.FAMILY_ALL, table, func(r netlink.Route) bool { return r.Family == unix.AF_INET || r.Family == unix.AF_INET6 })
}

// routesOf keeps only the wanted routes of a table. The host has four for each child.
func (s nsHandle) routesOf(family, table int, wanted func(netlink.Route) bool) ([]netlink.Route, error) {
	return fib.Read(s.route.Handle, family, netlink.Route{Table: table}, wanted)
}

func sameRoute(have, want netlink.Route) bool {
	sameLink := have.LinkIndex == want.LinkIndex || want.Type == unix.RTN_UNREACHABLE // IPv6 puts that on lo
	return ipnet.Prefix(have.Dst) == ipnet.Prefix(want.Dst) && sameLink && have.Type == want.Type &&
		have.Gw.Equal(want.Gw) && have.Src.Equal(want.Src) && len(have.MultiPath) == 0 &&
		(want.MTU == 0 || have.MTU == want.MTU)
}

// ourRoute returns true if we may change the route: it uses our device or, without a
// device, our protocol number.
func (o *Object) ourRoute(have netlink.Route, link netlink.Link) bool {
	if ipnet.Prefix(have.Dst) != o.Prefix {
		return false
	}
	if link == nil {
		return have.Protocol == Protocol && have.Table == o.table()
	}
	return have.LinkIndex == link.Attrs().Index
}

func checkRoute(o *Object, s nsHandle, link netlink.Link) ([]problem, error) {
	if o.inPod() {
		return checkPodRoute(o, s, link)
	}
	have, err := o.current(s)
	if err != nil {
		return nil, err
	}
	if have == nil && s.ns == nil { // a blackhole fails the lookup too
		d := FindDetour(RouteQuery{To: netip.AddrPortFrom(o.Prefix.Addr(), 0), Link: "lo"})
		if d.Rejects() && d.HidesEndpoint {
			return []problem{{endpoint.HiddenRoute, "hidden by a foreign " + d.Name}}, nil
		}
	}
	want := o.message(link)
	switch {
	case have == nil:
		return missingObject(), nil
	case sameRoute(*have, *want):
		return nil, nil
	case o.ourRoute(*have, link):
		return differs("is %s, want %s", s.describe(*have), s.describe(*want)), nil
	case s.ns == nil && ipnet.Prefix(have.Dst).Bits() <= o.Prefix.Bits() && ipnet.Prefix(have.Dst) != o.Prefix:
		if have.Table != unix.RT_TABLE_MAIN {
			return []problem{{endpoint.Missing, "missing, or a routing rule prefers " + s.describe(*have)}}, nil
		}
		return missingObject(), nil // the kernel found a wider route instead
	}
	return []problem{{endpoint.HiddenRoute, "hidden by a foreign route: " + s.describe(*have)}}, nil
}

// removeRoute removes unreachable routes. The kernel removes all others with their
// device.
func removeRoute(_ context.Context, o *Object, s nsHandle) error {
	if !o.Blackhole {
		return nil
	}
	err := s.route.RouteDel(o.message(nil))
	if err != nil && !errors.Is(err, unix.ESRCH) {
		return fmt.Errorf("delete: %w", err)
	}
	return nil
}

// routeTypes are the types that `ip route` prints.
var routeTypes = map[int]string{
	unix.RTN_LOCAL: "local ", unix.RTN_BROADCAST: "broadcast ", unix.RTN_BLACKHOLE: "blackhole ",
	unix.RTN_UNREACHABLE: "unreachable ", unix.RTN_PROHIBIT: "prohibit ", unix.RTN_THROW: "throw ",
}

// describe formats a route like `ip route`.
func (s nsHandle) describe(r netlink.Route) string {
	step := Step{Prefix: cmp.Or(ipnet.Prefix(r.Dst), anywhere), Via: addrOf(r.Gw)}
	if r.LinkIndex != 0 {
		step.Link = s.linkName(r.LinkIndex)
	}
	if r.Table != unix.RT_TABLE_MAIN {
		step.Table = uint32(r.Table)
	}
	text := routeTypes[r.Type] + step.routeName()
	if r.Src != nil {
		text += " src " + r.Src.String()
	}
	if r.MTU != 0 {
		text += fmt.Sprintf(" mtu %d", r.MTU)
	}
	return text
}

func (o *Object) rule() *netlink.Rule {
	r := netlink.NewRule()
	r.Family = familyNumber(o.family().Anywhere().Addr())
	r.IifName = o.Link
	if o.Src.IsValid() {
		r.Src = ipnet.From(Single(o.Src))
	}
	r.Table = int(o.Table)
	r.Priority = int(o.Priority)
	r.Protocol = Protocol
	return r
}

func ensureRule(o *Object, s nsHandle, _ netlink.Link) error {
	err := s.route.RuleAdd(o.rule())
	if err != nil && !errors.Is(err, unix.EEXIST) {
		return fmt.Errorf("add: %w", err)
	}
	return o.restoreDefaults(s)
}

// rules lists the namespace's routing rules, in all families.
func (s nsHandle) rules() ([]netlink.Rule, error) {
	rules, err := nldump.Retry(func() ([]netlink.Rule, error) { return s.route.RuleList(netlink.FAMILY_ALL) })
	if err != nil {
		return nil, fmt.Errorf("list rules: %w", err)
	}
	return rules, nil
}

func checkRule(o *Object, s nsHandle, _ netlink.Link) ([]problem, error) {
	rules, err := s.rules()
	if err != nil {
		return nil, err
	}
	var problems []problem
	found, family := false, o.rule().Family
	for _, r := range rules {
		switch {
		case r.Family != family:
		case r.Priority == int(o.Priority) && r.IifName == o.Link && r.Table == int(o.Table):
			found = true
		case r.Priority > 0 && r.Priority < int(o.Priority) && (r.IifName == "" || r.IifName == o.Link) && r.Protocol != Protocol:
			text := fmt.Sprintf("a foreign rule with priority %d comes before it", r.Priority)
			problems = append(problems, problem{endpoint.Foreign, text})
		}
	}
	if !found {
		problems = append(missingObject(), problems...)
	}
	if !o.inPod() {
		problems = append(problems, o.checkDefaultRules(rules)...)
	}
	return problems, nil
}

func removeRule(_ context.Context, o *Object, s nsHandle) error {
	err := s.route.RuleDel(o.rule())
	if err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("delete: %w", err)
	}
	return nil
}

// RoutePools makes a rule `to RANGE lookup main` for each range, and removes our others.
// VPNs such as Tailscale put wide routes into tables that come before the main table, and
// would get the packets to endpoints. The rules of pools find only routes to single
// addresses, so a VPN keeps the other addresses. remote are the pod ranges of other nodes.
// Their rules find routes to the range or to a part of it.
func (h *Host) RoutePools(pools []Range, remote []netip.Prefix) error {
	for _, r := range pools {
		h.pools.Store(r.Prefix, true)
	}
	s := nsHandle{route: h.route}
	have, err := s.rules()
	if err != nil {
		return err
	}
	missing := map[netip.Prefix]int{} // range -> suppress_prefixlength: the rule ignores such routes and wider ones
	for _, r := range pools {
		missing[r.Prefix] = singleAddresses(r.Prefix)
	}
	for _, r := range remote {
		missing[r] = r.Bits() - 1
	}
	var stale []netlink.Rule
	for _, r := range have {
		if r.Protocol != Protocol || r.Priority != PoolPriority {
			continue
		}
		to := ipnet.Prefix(r.Dst)
		if longest, wanted := missing[to]; wanted && longest == r.SuppressPrefixlen {
			delete(missing, to)
		} else {
			stale = append(stale, r)
		}
	}
	for to, longest := range missing { // a kernel without IPv6 refuses that family, and each ADD says so
		if err := unless(unix.EAFNOSUPPORT, s.route.RuleAdd(poolRule(to, longest))); err != nil && !errors.Is(err, unix.EEXIST) {
			return fmt.Errorf("add the rule for %s: %w", to, err)
		}
	}
	for _, r := range stale { // last, so that a VPN gets no packet meanwhile
		if err := s.route.RuleDel(&r); err != nil && !errors.Is(err, unix.ENOENT) {
			return fmt.Errorf("delete the rule for %s: %w", r.Dst, err)
		}
	}
	return nil
}

// singleAddresses is the suppress_prefixlength of a rule that finds only routes to one address.
func singleAddresses(pool netip.Prefix) int { return pool.Addr().BitLen() - 1 }

func poolRule(to netip.Prefix, suppress int) *netlink.Rule {
	r := netlink.NewRule()
	r.Family = familyNumber(to.Addr())
	r.Dst = ipnet.From(to)
	r.Table = unix.RT_TABLE_MAIN
	r.Priority = PoolPriority
	r.Protocol = Protocol
	r.SuppressPrefixlen = suppress
	return r
}

// EnsurePoolRule makes the rule of RoutePools for one more pool.
func (h *Host) EnsurePoolRule(pool netip.Prefix) error {
	h.pools.Store(pool, true)
	return unless(unix.EEXIST, h.route.RuleAdd(poolRule(pool, singleAddresses(pool))))
}

// RemovePoolRule removes the rule of one pool.
func (h *Host) RemovePoolRule(pool netip.Prefix) error {
	h.pools.Delete(pool)
	return unless(unix.ENOENT, h.route.RuleDel(poolRule(pool, singleAddresses(pool))))
}
