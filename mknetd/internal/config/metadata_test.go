package config

import (
	"net/netip"
	"slices"
	"testing"

	"mknet/tests/lab/edges"
)

func TestAddressesOfMetadataServices(t *testing.T) {
	check := func(c Config, want ...string) {
		t.Helper()
		got := c.Metadata()
		edges.Check(t, func(a netip.Addr) bool { return slices.Contains(got, a) }, want...)
		if len(got) != len(want) {
			t.Errorf("got %v, want %v", got, want)
		}
	}
	want := []string{"fd00:ec2::254", "fd00:ec2::23", "fd20:ce::254", "fd00:c1::a9fe:a9fe"}
	for _, a := range []string{"169.254.169.254", "169.254.170.2", "168.63.129.16", "100.100.100.200", "192.0.0.192"} {
		want = append(want, a, "64:ff9b::"+a, "64:ff9b:1::"+a)
	}
	check(defaults(), want...)
	check(Config{})
	check(Config{
		MetadataAddresses: []netip.Addr{netip.MustParseAddr("192.0.2.33"), netip.MustParseAddr("64:ff9b::192.0.2.33")},
		NAT64Prefixes:     []netip.Prefix{netip.MustParsePrefix("64:ff9b:1::/48")},
	}, "192.0.2.33", "64:ff9b::192.0.2.33", "64:ff9b:1:c000:2:2100::")
}
