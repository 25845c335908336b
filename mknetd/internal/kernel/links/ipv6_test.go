package links

import (
	"net/netip"
	"testing"
	"time"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func dualStack(ep endpoint.Endpoint) endpoint.Endpoint {
	pool := netip.MustParsePrefix("fd00:91::/64")
	ip := endpoint.IP{Address: endpoint.Twin(ep.Address, ep.Subnet, pool), Subnet: pool, Gateway: endpoint.ChildGateway6, MainDefault: ep.MainDefault}
	if ep.Mode.IsPod() {
		ip.Gateway = endpoint.FirstAddress(pool)
	}
	ep.SetIPv6(ip)
	return ep
}

// Each report starts an audit of all endpoints, and a router may advertise itself every few seconds.
func TestRenewedAddressIsNoChange(t *testing.T) {
	b := newBench(t)
	usesIPv6 := func() bool { return true }
	netlab.Shell(t, "sysctl -qw net.ipv6.conf.up0.accept_dad=0; ip -6 addr flush dev up0")
	broken := func(err error) { t.Errorf("the watch broke: %v", err) }
	changed := watchFamilies(t, b.Host, usesIPv6, func(endpoint.Generation) {}, broken)
	const renew = "ip addr replace 2001:db8:7::1/128 dev up0 nodad noprefixroute valid_lft 600 preferred_lft 600"
	netlab.Shell(t, renew)
	<-changed
	netlab.Shell(t, renew)
	select {
	case <-changed:
		t.Error("a new lifetime was reported as a change of the host")
	case <-time.After(2 * watchSettle):
	}
}
