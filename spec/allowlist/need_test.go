package allowlist

import (
	"net/netip"
	"slices"
	"testing"

	"mknet/spec/policy"
)

func TestNeedsThatARuleMeets(t *testing.T) {
	for _, c := range []struct{ rule, yes, no string }{
		{"a.test:10-20", "a.test:10 a.test:20/tls", "a.test:9 a.test:21 a.test:10/udp a.test:10/private b.test:10"},
		{"a.test", "a.test a.test:53/udp", "a.test/tcp a.test:52/udp a.test:54/udp a.test:53 b.test:53/udp"},
		{"a.test/udp", "a.test/udp", "a.test a.test/udp=192.0.2.1"},
		{"*.a.test/private", "x.a.test x.y.a.test/private", "a.test xa.test 192.0.2.1"},
		{"a.test=192.0.2.1", "a.test a.test=192.0.2.1", "a.test=192.0.2.2"},
		{"a.test/all", "a.test/icmp a.test:1/udp", "b.test"},
		{"192.0.2.0/24", "192.0.2.0 192.0.2.255", "192.0.1.255 192.0.3.0 192.0.2.1:53/udp a.test"},
		{"every:80", "192.0.2.1:80 [2001:db8::1]:80", "a.test:80 192.0.2.1:81"},
	} {
		isMet := func(word string) bool { return needOf(t, word).MetBy(setOf(t, c.rule).Rules) }
		wantEach(t, c.rule, isMet, c.yes, c.no)
	}
}

func TestEntriesAndRisksOfNeeds(t *testing.T) {
	for entry, risk := range map[string]string{
		"a.test": "", "a.test:80": "", "a.test:443/tcp": "", "a.test:444/tls": "", "a.test/icmp": "",
		"a.test/private": "your own network", "192.0.2.1:443": "all servers", "[2001:db8::1]:53/udp": "all servers",
		"a-b.test": "",
	} {
		wantText(t, "entry", needOf(t, entry).Entry(), entry)
		wantPart(t, entry, needOf(t, entry).Risk(), risk)
	}
	local := Localhost(80)
	wantText(t, local, Withheld(local.Entry(), local.Risk()), "# localhost:80 # opens a server of this host")
	wantText(t, "every name", spelled(Set{Rules: EveryName()}), "*:80/private */private")
	for _, name := range []string{"*", "*.a.test", "-a.test", "a.test,b.test", "!a.test", "A.test", "192.0.2.1", ""} {
		wantText(t, name, Entry(policy.Peer{Domain: name}, policy.TLS, 443), "")
	}
}

func TestEntryOfARule(t *testing.T) {
	rule := policy.Rule{
		Action: policy.Pass, Protocol: policy.TCP, Ports: []policy.PortRange{{From: 80, To: 80}},
		Domains: []policy.Domain{
			{Pattern: "*.test"}, {Pattern: "*.a.test", Private: true}, {Pattern: "x.a.test"}, {Pattern: "*"},
		},
		CIDRs: prefixes("192.0.2.0/24"), CIDRs6: prefixes("2001:db8::/32"),
	}
	for _, c := range []struct{ name, address, allowed, denied string }{
		{"x.a.test", "192.0.2.1", "x.a.test:80/tcp", "!x.a.test:80"},
		{"y.a.test", "192.0.2.1", "*.a.test:80/tcp/private", "!*.a.test:80"},
		{"a.test", "192.0.3.0", "*.test:80/tcp", "!*.test:80"},
		{"", "::ffff:192.0.2.255", "192.0.2.0/24:80", "!192.0.2.0/24:80"},
		{"", "2001:db8::1", "[2001:db8::/32]:80", "![2001:db8::/32]:80"},
		{"", "192.0.3.0", "", ""},
	} {
		denial := rule
		denial.Action = policy.Deny
		for range 2 {
			wantText(t, c, EntryOf(rule, c.name, netip.MustParseAddr(c.address)), c.allowed)
			wantText(t, c, EntryOf(denial, c.name, netip.MustParseAddr(c.address)), c.denied)
			slices.Reverse(rule.Domains)
		}
	}
	rule.TLS = true
	rule.Ports = nil
	wantText(t, "no ports", EntryOf(rule, "a.test", netip.Addr{}), "*.test:1-65535/tls")
	rule.Ports = []policy.PortRange{{From: 443, To: 443}}
	wantText(t, "every name", EntryOf(rule, "a.example", netip.Addr{}), "*")
}
