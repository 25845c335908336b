package delegate

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// Grant is the IPv4 address that an IPAM plugin gave.
type Grant struct {
	Address netip.Prefix     // with the length of its subnet
	Gateway netip.Addr       // zero: the plugin named none
	Routes  []netip.Prefix   // destinations behind the gateway
	Tuned   []endpoint.Route // those with attributes
	DNS     endpoint.DNS
	IPv6    *Grant // the same for its IPv6 address, without DNS; nil: none

	IPv6First bool // in the result
}

// route is a route of CNI's result. mk-cni refuses a route that it cannot make, because a
// pod without it would look healthy.
type route struct {
	Dst      string `json:"dst"`
	GW       string `json:"gw"`
	MTU      uint16 `json:"mtu"`
	AdvMSS   uint16 `json:"advmss"`
	Priority uint32 `json:"priority"`
	Table    uint32 `json:"table"`
	Scope    int    `json:"scope"`
}

// mainTable is the default routing table (linux/rtnetlink.h: RT_TABLE_MAIN).
const mainTable = 254

// parse reads the result of an IPAM plugin, of CNI 0.3.0 or later. It ignores interfaces
// (CNI SPEC section 4). The library's conversion panics on a null in a list, so it is not
// used.
func parse(doc []byte) (Grant, error) {
	var in struct {
		IPs []*struct {
			Address string `json:"address"`
			Gateway string `json:"gateway"`
		} `json:"ips"`
		Routes []*route     `json:"routes"`
		DNS    endpoint.DNS `json:"dns"`
	}
	if err := json.Unmarshal(doc, &in); err != nil {
		return Grant{}, fmt.Errorf("its result is not valid: %w", err)
	}
	g := Grant{DNS: in.DNS}
	for _, ip := range in.IPs {
		if ip == nil {
			return Grant{}, errors.New("its result has no address")
		}
		if err := g.addAddress(ip.Address, ip.Gateway); err != nil {
			return Grant{}, err
		}
	}
	switch {
	case len(in.IPs) == 0:
		return Grant{}, errors.New("its result has no address")
	case !g.Address.IsValid():
		return Grant{}, fmt.Errorf("gave only the address %s, and %s", g.IPv6.Address, api.IPv6Alone)
	}
	// Many lists keep this route when they drop their IPv6 range. If it is the only one, it stays an
	// error, because a pod without routes would get a default route.
	idle := func(r *route) bool { return g.IPv6 == nil && r != nil && r.Dst == "::/0" }
	if others := slices.DeleteFunc(slices.Clone(in.Routes), idle); len(others) > 0 {
		in.Routes = others
	}
	for _, r := range in.Routes {
		if err := g.addRoute(r); err != nil {
			return Grant{}, err
		}
	}
	if err := g.DNS.Validate(); err != nil {
		return Grant{}, fmt.Errorf("its dns: %w", err)
	}
	return g, nil
}

func (g *Grant) addAddress(address, gateway string) error {
	prefix, err := netip.ParsePrefix(address)
	if err != nil {
		return fmt.Errorf("gave address %.64q, which has no prefix length", address)
	}
	if prefix.Addr().Is6() {
		if err := endpoint.ValidateAddress6(prefix.Addr()); err != nil {
			return fmt.Errorf("gave address %w", err)
		}
		g.IPv6, g.IPv6First = cmp.Or(g.IPv6, &Grant{}), !g.Address.IsValid()
		g = g.IPv6
	}
	if g.Address.IsValid() {
		return fmt.Errorf("gave 2 addresses of %s, %s and %s: configure one range for each family", endpoint.FamilyOf(prefix.Addr()), g.Address, prefix)
	}
	g.Address = prefix
	if g.Gateway, err = netip.ParseAddr(gateway); err != nil && gateway != "" {
		return fmt.Errorf("gave gateway %.64q, which is no address", gateway)
	}
	return nil
}

// addRoute returns an error unless the route leads through the gateway of its family, which is
// the pod's only neighbour.
func (g *Grant) addRoute(r *route) error {
	if r == nil {
		return errors.New("its result has a route that is null")
	}
	dst, err := netip.ParsePrefix(r.Dst)
	if err != nil {
		return fmt.Errorf("gave a route to %.64q, which is no prefix", r.Dst)
	}
	if dst = dst.Masked(); dst.Addr().Is6() {
		if g = g.IPv6; g == nil {
			return fmt.Errorf("gave a route to %s, but no IPv6 address: add an IPv6 range, or remove the route", dst)
		}
	}
	bad := func(key string, value any) error {
		return fmt.Errorf("gave the route to %s with %s %v, which mk-cni cannot honour", dst, key, value)
	}
	switch via, err := netip.ParseAddr(r.GW); {
	case r.GW != "" && (err != nil || via != g.Gateway):
		return bad("gw", r.GW)
	case r.Scope != 0:
		return bad("scope", r.Scope)
	case r.Table == mainTable:
		r.Table = 0
	}
	tuned := endpoint.Route{Dst: dst, Priority: r.Priority, Table: r.Table, MTUBytes: r.MTU, MSSBytes: r.AdvMSS}
	if tuned == (endpoint.Route{Dst: dst}) {
		g.Routes = append(g.Routes, dst)
	} else {
		g.Tuned = append(g.Tuned, tuned)
	}
	return nil
}
