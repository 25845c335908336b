package wanted

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/mknetd/internal/policy/lists"
	"mknet/mknetd/internal/records/published"
	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

func allowing(list string) Member {
	return Member{Net: Network{Options: map[string]string{"allow": list}}}
}

// recordOf returns the policies that the engine would make of some rights.
func recordOf(r Rights) (ep endpoint.Endpoint) {
	if !r.List.IsZero() {
		ep.Policy = lists.Text(lists.Compile(r.List, lists.HostEnv{}).Spec)
		ep.BasePolicy = lists.Text(lists.Compile(r.List.Base(), lists.HostEnv{}).Spec)
		ep.List = r.List.Encode()
	}
	return ep
}

func TestRightsOfAContainer(t *testing.T) {
	internal := Member{Net: Network{Internal: true}}
	for _, c := range []struct {
		name      string
		members   []Member
		open      bool
		domains   string
		hostPorts []uint16
	}{
		{name: "ordinary", members: []Member{{}}, open: true},
		{name: "internal", members: []Member{internal}},
		{name: "internal and ordinary", members: []Member{internal, {}}, open: true},
		{name: "empty list", members: []Member{allowing("")}},
		{name: "list and ordinary", members: []Member{allowing("example.org"), {}}, domains: "example.org"},
		{name: "bullets", members: []Member{allowing("* example.org * example.net")}, domains: "example.net example.org"},
		{name: "stored with prose", members: []Member{allowing("example.org not example.net")}, domains: "example.org"},
		{
			name: "stored with an idle entry", members: []Member{allowing("localhost:53/udp example.org")},
			domains: "example.org localhost",
		},
		{
			name: "stored and unreadable", members: []Member{allowing("*,~example.org"), allowing("example.net")},
			domains: "example.net",
		},
		{name: "lost list", members: []Member{{Listed: true}}},
		{
			name: "own list", members: []Member{{Options: map[string]string{"allow-private": "example.org"}}},
			domains: "example.org",
		},
		{
			name: "two lists", members: []Member{
				allowing("example.org localhost:81"), internal,
				allowing("https://example.net, localhost:80,81"),
			},
			domains: "example.net example.org", hostPorts: []uint16{80, 81},
		},
	} {
		var all []*Member
		for i := range c.members {
			all = append(all, &c.members[i])
		}
		for i, m := range all {
			r, err := rightsOf(m, all)
			wrongAccess := (r.HostAccess == endpoint.Allow) != (c.open && !m.Net.Internal)
			if err != nil || (recordOf(r).Policy == "") != c.open || wrongAccess ||
				!slices.Equal(r.List.Ports().Localhost, c.hostPorts) {
				t.Fatalf("%s, link %d: got %+v, %v", c.name, i, r, err)
			}
			if c.open {
				continue
			}
			own, err := policy.ParseOwn([]byte(recordOf(r).Policy))
			if err != nil {
				t.Fatalf("%s: %v", c.name, err)
			}
			var domains []string
			for _, rule := range own.Spec.Egress {
				for _, peer := range rule.To {
					domains = append(domains, peer.Domain)
				}
			}
			if strings.Join(domains, " ") != c.domains || own.Spec.EgressDefault != policy.Reject {
				t.Errorf("%s, link %d: got %s, want only %q", c.name, i, recordOf(r).Policy, c.domains)
			}
		}
	}
}

func TestRangeOfPublishedPortsFitsAPolicy(t *testing.T) {
	m := allowing("example.org")
	m.Net.Subnets = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	for i := range uint16(20000) {
		m.Ports = append(m.Ports, published.Port{HostPort: 9000 + i, ContainerPort: 9000 + i, Protocol: "udp"})
	}
	r, err := rightsOf(&m, []*Member{&m})
	if err == nil {
		_, err = policy.ParseOwn([]byte(recordOf(r).Policy))
	}
	if err != nil || len(recordOf(r).Policy) > endpoint.MaxPolicyBytes {
		t.Errorf("%d bytes, %v", len(recordOf(r).Policy), err)
	}
}

func TestListGrowsToItsLimit(t *testing.T) {
	n := NewNamedNetwork("jobs", "docker-n1", "docker-n1", allowing("").Net)
	for round := range 3 {
		edit := api.ListRequest{Action: api.ListAllow}
		for i := range 1000 {
			edit.Entries = append(edit.Entries, fmt.Sprintf("n%d.r%d.example.org", i, round))
		}
		change, err := lists.ReadChange(edit, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		next, _, err := n.Edit(change)
		if (err == nil) != (round < 2) {
			t.Fatalf("round %d: %v", round, err)
		}
		n = next
	}
	l, _ := n.List()
	if got := len(n.Describe(l).Allow); got != 2000 {
		t.Errorf("the list has %d entries, want 2000", got)
	}
}

func TestExtraHostsGiveOneLineEach(t *testing.T) {
	got := HostsFile([]string{"a.example:2001:db8::1", "host:host-gateway", "b\n10.0.0.1 c:192.0.2.1", ""})
	if want := "2001:db8::1 a.example\n192.0.2.1 b 10.0.0.1 c\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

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
		{options{"mtu": "1400", DockerOption + "driver.mtu": "1300"}, "one of the two"},
		{options{BridgeOption + "enable_icc": "True"}, "0 map[]"},
		{options{BridgeOption + "enable_icc": "0"}, "a network of its own"},
		{options{"isolate": "strict"}, "a list"},
		{options{"vlan": "1"}, "no bridge"},
		{options{"vrf": "red"}, "no bridge"},
		{options{"mode": "unmanaged"}, "no bridge"},
		{options{"metric": "5"}, "gw-priority"},
		{options{prefixOption: "fifteen-letters"}, "Linux allows 15"},
	} {
		n := Network{Subnets: []netip.Prefix{netip.MustParsePrefix("fd00::/64")}}
		err := n.SetOptions(c.options, true)
		got := fmt.Sprint(n.MTUBytes, n.Options)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%q: got %s, want %s", c.options, got, c.want)
		}
	}
}
