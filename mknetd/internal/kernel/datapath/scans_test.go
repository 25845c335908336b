package datapath

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"mknet/mknetd/internal/kernel/links"
	"mknet/tests/lab/suite"
)

func TestLongSearchesGetFewerPlaces(t *testing.T) {
	suite.Quick(t)
	for search, want := range map[time.Duration]int{time.Second: 512, 3 * time.Second: 512, 15 * time.Second: 102, time.Hour: 16} {
		if _, places := largeNetworks([]links.Network{{Prefix: netip.MustParsePrefix("2001:db8::/64"), SearchTime: search}}, 1024); places != want {
			t.Errorf("if a search takes %s, there are %d places, want %d", search, places, want)
		}
	}
}

func TestOnlyNetworksThatCanFillTheTableAreLimited(t *testing.T) {
	suite.Quick(t)
	for _, c := range []struct {
		networks, large string
		table, places   int
	}{
		{"192.0.2.0/24", "", 1024, 384},
		{"172.17.0.0/16 192.0.2.0/24", "172.17.0.0/16", 1024, 384},
		{"10.0.1.0/24 10.0.2.0/24 10.0.3.0/24", "10.0.3.0/24", 1024, 256},
		{"172.17.0.0/16", "", 131072, 8192},
		{"0.0.0.0/0", "0.0.0.0/0", 1024, 512},
		{"2001:db8::/64", "2001:db8::/64", 1024, 512},
		{"2001:db8::/64", "2001:db8::/64", 8192, 4096},
		{"::/0", "::/0", 1 << 30, 8192},
	} {
		var networks []links.Network
		for _, p := range strings.Fields(c.networks) {
			networks = append(networks, links.Network{Prefix: netip.MustParsePrefix(p)})
		}
		limited, places := largeNetworks(networks, c.table)
		var large []netip.Prefix
		for _, n := range limited {
			large = append(large, n.Prefix)
		}
		if fmt.Sprint(large) != "["+c.large+"]" || places != c.places {
			t.Errorf("%s with a table of %d: %v get %d places, want [%s] and %d", c.networks, c.table, large, places, c.large, c.places)
		}
	}
}
