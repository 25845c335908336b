package containers

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"mknet/spec/api"
)

func TestOptionsOfANetwork(t *testing.T) {
	type options = map[string]string
	for _, c := range []struct {
		options options
		want    string // the MTU and the options of lists, or words of the error
	}{
		{options{"mtu": " 1400\r"}, "1400 map[]"},
		{options{"mtu": "0", "allow": ""}, "0 map[allow:]"},
		{options{"mtu": "1280", "alow": "example.org"}, "1280 map[alow:example.org]"},
		{options{"mtu": "1279"}, "from 1280 to 65515"},
		{options{"mtu": "65516"}, "from 1280 to 65515"},
		{options{"mtu": "1,400"}, "want a number"},
		{options{"mtu": "1400", dockerOption + "driver.mtu": "1300"}, "one of the two"},
		{options{bridgeOption + "enable_icc": "True"}, "0 map[]"},
		{options{bridgeOption + "enable_icc": "0"}, "a network of its own"},
		{options{"isolate": "strict"}, "a list"},
		{options{"vlan": "1"}, "no bridge"},
		{options{"vrf": "red"}, "no bridge"},
		{options{"mode": "unmanaged"}, "no bridge"},
		{options{"metric": "5"}, "gw-priority"},
		{options{prefixOption: "fifteen-letters"}, "Linux allows 15"},
	} {
		n := network{Subnets: []netip.Prefix{netip.MustParsePrefix("fd00::/64")}}
		err := n.setOptions(c.options, true)
		got := fmt.Sprint(n.MTUBytes, n.Options)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%q: got %s, want %s", c.options, got, c.want)
		}
	}
}

func TestOptionsOfAContainer(t *testing.T) {
	for _, c := range []struct {
		key, value string
		refused    bool
	}{
		{"ifname", `"eth0"`, false},
		{"ifname", `"../all"`, true},
		{"macaddress", `"AgAAAAAJ"`, false},
		{"exposedports", `[{"Proto": 6, "Port": 80}]`, false},
		{"sysctls", `"net.ipv4.conf.IFNAME.rp_filter=1,net.ipv6.conf.IFNAME.accept_ra=0"`, false},
		{"sysctls", `"net.ipv4.conf.IFNAME.rp_filter=1,net.ipv6.conf.ifname.disable_ipv6=1"`, true},
	} {
		m := member{IPAM6: new(api.IPAMResult)}
		err := m.setDockerOptions(map[string]json.RawMessage{dockerOption + "endpoint." + c.key: []byte(c.value)})
		if err != nil || (m.refusals() != nil) != c.refused || (len(m.Unmet) > 0) != c.refused {
			t.Errorf("%s=%s: got %v, %v; want refused: %t", c.key, c.value, m.Unmet, err, c.refused)
		}
	}
}

func TestExtraHostsGiveOneLineEach(t *testing.T) {
	got := hostsFile([]string{"a.example:2001:db8::1", "host:host-gateway", "b\n10.0.0.1 c:192.0.2.1", ""})
	if want := "2001:db8::1 a.example\n192.0.2.1 b 10.0.0.1 c\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
