package host

import (
	"errors"
	"fmt"
	"net/netip"
	"testing"

	"mknet/mknetd/internal/config"
	"mknet/mknetd/internal/kernel/firewall"
	"mknet/mknetd/internal/kernel/links"
	"mknet/spec/api"
	"mknet/spec/endpoint"
)

func TestMTUOfANewEndpoint(t *testing.T) {
	vxlan := func(uplinkBytes int) int { return uplinkBytes - 50 }
	for _, c := range []struct {
		name        string
		uplink, key int
		cluster     func(int) int
		want        int
	}{
		{"the uplink's", 1460, 0, nil, 1460},
		{"the key wins", 1460, 1300, nil, 1300},
		{"a tunnel takes its header", 1460, 0, vxlan, 1410},
		{"the key wins in a cluster", 1460, 1450, vxlan, 1450},
		{"a tiny uplink", endpoint.MinMTU - 1, 0, nil, endpoint.DefaultMTU},
		{"a huge uplink", endpoint.MaxMTU + 1, 0, nil, endpoint.MaxMTU},
	} {
		s := &Shared{
			cfg:    Config{Config: config.Config{MTU: c.key}, ClusterMTU: c.cluster},
			uplink: links.Uplink{MTUBytes: c.uplink},
		}
		if _, got, err := s.ForNewEndpoint(); got != c.want || err != nil {
			t.Errorf("%s: got %d and %v, want %d", c.name, got, err, c.want)
		}
	}
	offline := &Shared{noUplink: links.ErrNoUplink}
	if _, got, err := offline.ForNewEndpoint(); got != endpoint.DefaultMTU || api.CodeOf(err) != api.Unavailable {
		t.Errorf("offline: got %d and %v, want the default and UNAVAILABLE", got, err)
	}
}

func TestWhichErrorsOfTheFirewallAreTolerated(t *testing.T) {
	refused := func(guards bool) error {
		return fmt.Errorf("shared firewall rules: %w", &firewall.TableError{Guards: guards})
	}
	var s Shared
	for _, c := range []struct {
		name                          string
		err                           error
		dataPath, tolerated, reported bool
	}{
		{"another error", errors.New("busy"), true, false, false},
		{"a table that forbids nothing", refused(false), false, true, true},
		{"a table that forbids connections", refused(true), false, false, true},
		{"the data path makes up for it", refused(true), true, true, true},
		{"repaired", nil, false, true, false},
	} {
		tolerated := s.Tolerate(c.err, c.dataPath) == nil
		reported := s.refusedTables.Load() != nil
		if tolerated != c.tolerated || reported != c.reported {
			t.Errorf("%s: tolerated %t, reported %t; want %t, %t", c.name, tolerated, reported, c.tolerated, c.reported)
		}
	}
}

func TestDockerInTheChildPoolCountsFromTheFirstChild(t *testing.T) {
	pool := endpoint.DefaultPools.Child
	for _, ofDocker := range []bool{true, false} {
		s := &Shared{
			cfg:      Config{Config: config.Config{ChildPool: pool}},
			overlaps: []links.Overlap{{Range: links.Range{Prefix: pool}, ByDefaults: ofDocker}},
		}
		if err := s.Usable(netip.MustParsePrefix("10.7.0.0/24")); err != nil {
			t.Errorf("of Docker %t: another pool: %v", ofDocker, err)
		}
		if err := s.ChildPoolsProblem(); (err == nil) != ofDocker {
			t.Errorf("of Docker %t: health before the first child: %v", ofDocker, err)
		}
		if s.Usable(pool) == nil {
			t.Errorf("of Docker %t: a child may use the pool", ofDocker)
		}
		if s.ChildPoolsProblem() == nil {
			t.Errorf("of Docker %t: health is silent after the first child", ofDocker)
		}
	}
}

func TestSubnetsOutsideThePools(t *testing.T) {
	prefix := netip.MustParsePrefix
	cfg := config.Config{
		ChildPool6: prefix("fd00:c::/64"),
		PodPools:   []endpoint.Pool{{Prefix: prefix("10.1.0.0/24"), Prefix6: prefix("fd00:1::/64")}},
	}
	for _, c := range []struct {
		name            string
		mode            endpoint.Mode
		subnet, subnet6 string
		want            string
	}{
		{"a pod in its pool", endpoint.Veth, "10.1.0.0/24", "fd00:1::/64", "[]"},
		{"a pod of an IPAM plugin", endpoint.Veth, "10.2.0.0/24", "fd00:2::/64", "[10.2.0.0/24 fd00:2::/64]"},
		{"a child", endpoint.Multikernel, "172.30.0.4/30", "fd00:c::/64", "[]"},
		{"a child of an earlier childPool6", endpoint.Multikernel, "172.30.0.4/30", "fd00:b::/64", "[fd00:b::/64]"},
	} {
		ep := endpoint.Endpoint{Mode: c.mode, Subnet: prefix(c.subnet), Address: prefix(c.subnet).Addr().Next()}
		ep.SetIPv6(endpoint.IP{Subnet: prefix(c.subnet6), Address: prefix(c.subnet6).Addr().Next()})
		if got := fmt.Sprint(outsidePools(ep, cfg)); got != c.want {
			t.Errorf("%s: got %s, want %s", c.name, got, c.want)
		}
	}
}
