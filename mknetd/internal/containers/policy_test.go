package containers

import (
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"mknet/mknetd/internal/config"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

func allowing(list string) member {
	return member{Net: network{Options: map[string]string{"allow": list}}}
}

func TestRightsOfAContainer(t *testing.T) {
	internal := member{Net: network{Internal: true}}
	for _, c := range []struct {
		name      string
		members   []member
		open      bool
		domains   string
		hostPorts []uint16
	}{
		{name: "ordinary", members: []member{{}}, open: true},
		{name: "internal", members: []member{internal}},
		{name: "internal and ordinary", members: []member{internal, {}}, open: true},
		{name: "empty list", members: []member{allowing("")}},
		{name: "list and ordinary", members: []member{allowing("example.org"), {}}, domains: "example.org"},
		{name: "bullets", members: []member{allowing("* example.org * example.net")}, domains: "example.net example.org"},
		{name: "stored with prose", members: []member{allowing("example.org not example.net")}, domains: "example.org"},
		{
			name: "stored with an idle entry", members: []member{allowing("localhost:53/udp example.org")},
			domains: "example.org localhost",
		},
		{
			name: "stored and unreadable", members: []member{allowing("*,~example.org"), allowing("example.net")},
			domains: "example.net",
		},
		{name: "lost list", members: []member{{Listed: true}}},
		{name: "own list", members: []member{{Options: map[string]string{"allow-private": "example.org"}}}, domains: "example.org"},
		{
			name: "two lists", members: []member{allowing("example.org localhost:81"), internal, allowing("https://example.net, localhost:80,81")},
			domains: "example.net example.org", hostPorts: []uint16{80, 81},
		},
	} {
		var all []*member
		for i := range c.members {
			all = append(all, &c.members[i])
		}
		for i, m := range all {
			r, err := rightsOf(m, all)
			wrongAccess := (r.hostAccess == endpoint.Allow) != (c.open && !m.Net.Internal)
			if err != nil || (recordOf(r).Policy == "") != c.open || wrongAccess ||
				!slices.Equal(r.list.Ports().Localhost, c.hostPorts) {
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

func TestListOfANewNetwork(t *testing.T) {
	var log strings.Builder
	s := newServer(nil, config.Config{}, slog.New(slog.NewTextHandler(&log, nil)))
	for _, list := range []string{"example.org not example.net", "224.0.0.251:5353/udp", "~example.org"} {
		if s.checkNetwork(allowing(list).Net, nil) == nil {
			t.Errorf("%q is accepted", list)
		}
	}
	err := s.checkNetwork(allowing("example.org:80 example.net:* localhost").Net, nil)
	if err != nil || strings.Count(log.String(), "other sites") != 1 {
		t.Errorf("got %v and the log %q, want one line about other sites", err, log.String())
	}
}

func TestRangeOfPublishedPortsFitsAPolicy(t *testing.T) {
	m := allowing("example.org")
	m.Net.Subnets = []netip.Prefix{netip.MustParsePrefix("192.0.2.0/24")}
	for i := range uint16(1000) {
		m.Ports = append(m.Ports, port{HostPort: 9000 + i, ContainerPort: 9000 + i, Protocol: "udp"})
	}
	r, err := rightsOf(&m, []*member{&m})
	if err == nil {
		_, err = policy.ParseOwn([]byte(recordOf(r).Policy))
	}
	if err != nil || len(recordOf(r).Policy) > endpoint.MaxPolicyBytes {
		t.Errorf("%d bytes, %v", len(recordOf(r).Policy), err)
	}
}
