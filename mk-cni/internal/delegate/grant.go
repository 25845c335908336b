package delegate

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"

	"mknet/spec/endpoint"
)

// Grant is the one IPv4 address that an IPAM plugin gave.
type Grant struct {
	Address netip.Prefix     // with the length of its subnet
	Gateway netip.Addr       // zero: the plugin named none
	Routes  []netip.Prefix   // destinations behind the gateway
	Tuned   []endpoint.Route // those with attributes
	DNS     endpoint.DNS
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
	switch {
	case len(in.IPs) == 0 || in.IPs[0] == nil:
		return Grant{}, errors.New("its result has no address")
	case len(in.IPs) > 1:
		return Grant{}, fmt.Errorf("gave %d addresses, an endpoint has one, of IPv4: configure one range", len(in.IPs))
	}
	g := Grant{DNS: in.DNS}
	var err error
	if g.Address, err = netip.ParsePrefix(in.IPs[0].Address); err != nil {
		return Grant{}, fmt.Errorf("gave address %.64q, which has no prefix length", in.IPs[0].Address)
	}
	if !g.Address.Addr().Is4() {
		return Grant{}, fmt.Errorf("gave address %s, endpoints have IPv4 addresses only", g.Address)
	}
	if gw := in.IPs[0].Gateway; gw != "" {
		if g.Gateway, err = netip.ParseAddr(gw); err != nil {
			return Grant{}, fmt.Errorf("gave gateway %.64q, which is no address", gw)
		}
	}
	for _, r := range in.Routes {
		dst, err := r.destination(g.Gateway)
		if err != nil {
			return Grant{}, err
		}
		if r.Table == mainTable {
			r.Table = 0
		}
		tuned := endpoint.Route{Dst: dst, Priority: r.Priority, Table: r.Table, MTUBytes: r.MTU, MSSBytes: r.AdvMSS}
		if tuned == (endpoint.Route{Dst: dst}) {
			g.Routes = append(g.Routes, dst)
		} else {
			g.Tuned = append(g.Tuned, tuned)
		}
	}
	if err := g.DNS.Validate(); err != nil {
		return Grant{}, fmt.Errorf("its dns: %w", err)
	}
	return g, nil
}

// destination returns an error unless the route leads through the gateway, which is the
// pod's only neighbour.
func (r *route) destination(gateway netip.Addr) (netip.Prefix, error) {
	if r == nil {
		return netip.Prefix{}, errors.New("its result has a route that is null")
	}
	dst, err := netip.ParsePrefix(r.Dst)
	if err != nil || !dst.Addr().Is4() {
		return netip.Prefix{}, fmt.Errorf("gave a route to %.64q, endpoints have IPv4 routes only", r.Dst)
	}
	bad := func(key string, value any) (netip.Prefix, error) {
		return netip.Prefix{}, fmt.Errorf("gave the route to %s with %s %v, which mk-cni cannot honour", dst, key, value)
	}
	switch {
	case r.GW != "" && r.GW != gateway.String():
		return bad("gw", r.GW)
	case r.Scope != 0:
		return bad("scope", r.Scope)
	}
	return dst.Masked(), nil
}
