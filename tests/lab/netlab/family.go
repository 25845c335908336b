package netlab

import (
	"net"
	"strconv"
	"testing"

	"mknet/spec/endpoint"
)

// IPv6 addresses of the internet that AddUplink6 makes (RFC 3849).
const (
	HostAddr6     = "2001:db8:51::10"
	InternetAddr6 = "2001:db8:51::1"
	// SiteAddr6 lies behind the router. A domain name opens InternetAddr6 only with `private: true`.
	SiteAddr6 = "2001:db8:5173::1"
)

// Family has the lab's addresses in one version of IP, so that one test serves both.
type Family struct {
	endpoint.Family
	Host, Internet string // the two ends of the uplink
	Uplink         string // the uplink's prefix
}

// The families.
var (
	IPv4     = Family{endpoint.IPv4, HostAddr, InternetAddr, "198.51.100.0/24"}
	IPv6     = Family{endpoint.IPv6, HostAddr6, InternetAddr6, "2001:db8:51::/64"}
	Families = []Family{IPv4, IPv6}
)

// EachFamily runs test once for each family, as a subtest.
func EachFamily(t *testing.T, test func(t *testing.T, f Family)) {
	t.Helper()
	for _, f := range Families {
		t.Run(f.String(), func(t *testing.T) { test(t, f) })
	}
}

// Pick returns the text for this family.
func (f Family) Pick(ipv4, ipv6 string) string {
	if f.Family == endpoint.IPv6 {
		return ipv6
	}
	return ipv4
}

// Site returns an address of the internet that a domain name opens without `private: true`.
func (f Family) Site() string { return f.Pick(InternetAddr, SiteAddr6) }

// Of returns an endpoint's address in this family.
func (f Family) Of(ep endpoint.Endpoint) string { return ep.IP(f.Family).Address.String() }

// At joins an address of either family and a port.
func At(addr string, port int) string { return net.JoinHostPort(addr, strconv.Itoa(port)) }

// AddUplink6 gives the egress of Uplink an IPv6 address and a default route.
func AddUplink6(internet *Namespace) error {
	if err := (End{Link: UplinkName, Addr: HostAddr6 + "/64"}).raise(); err != nil {
		return err
	}
	if err := internet.within(End{Link: "inet0", Addr: InternetAddr6 + "/64"}.raise); err != nil {
		return err
	}
	if err := internet.within(End{Link: "lo", Addr: SiteAddr6 + "/128"}.raise); err != nil {
		return err
	}
	return Route{To: "::/0", Via: InternetAddr6, Link: UplinkName}.replace()
}
