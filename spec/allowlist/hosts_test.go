package allowlist

import (
	"fmt"
	"strings"
	"testing"

	"mknet/spec/policy"
)

const hostsFile = `192.0.2.1 www.a.test www
10.0.0.1 db.a.test
0.0.0.0 z.ads.test b.ads.test c.ads.test
127.0.0.1 localhost a.ads.test`

func TestLinesOfAHostsFile(t *testing.T) {
	for file, want := range map[string]string{
		"192.0.2.1 A.test. b # c":                      "a.test:192.0.2.1 b:192.0.2.1",
		"192.0.2.1 a\n192.0.2.2 a\n2001:db8::1 a":      "a:192.0.2.1",
		"2001:db8::1 a\n2001:db8::2 a":                 "a:2001:db8::1",
		"2001:db8::1 a\n::ffff:192.0.2.1 a":            "a:192.0.2.1",
		"\n192.0.2.1\nx a\nfe80::1%lo a\n::1 *.a .. b": "b:::1",
	} {
		wantText(t, file, readHosts(file), "map["+want+"]")
	}
}

func TestNamesGetTheAddressesOfAHostsFile(t *testing.T) {
	for _, c := range []struct{ rules, others, want, warning string }{
		{"db.a.test x.test", "", "db.a.test/private=10.0.0.1 x.test", ""},
		{"db.a.test=192.0.2.9", "", "db.a.test=192.0.2.9", ""},
		{"db.a.test", "*.test=192.0.2.9", "db.a.test", ""},
		{"a.ads.test", "", "a.ads.test", "gives a.ads.test the address 127.0.0.1"},
		{"localhost", "", "localhost", ""},
		{"192.0.2.1:80", "", "192.0.2.1:80", ""},
		{"*", "www=192.0.2.9", "* www.a.test=192.0.2.1", ""},
		{"*.a.test/private", "", "*.a.test/private db.a.test/private=10.0.0.1 www.a.test/private=192.0.2.1", ""},
		{"*.ads.test", "", "*.ads.test", "also opens b.ads.test"},
		{"*.ads.test", "b.ads.test=192.0.2.9", "*.ads.test", ""},
	} {
		given := setOf(t, c.rules)
		rules, warnings := WithHosts(given.Rules, NewHosts(hostsFile), setOf(t, c.others).Rules)
		wantText(t, c, spelled(Set{Rules: rules}), c.want)
		wantPart(t, c, strings.Join(warnings, "\n"), c.warning)
		rules, _ = WithHosts(given.Rules, nil, nil)
		wantText(t, "without a file", spelled(Set{Rules: rules}), c.rules)
	}
}

func TestLookupsAndPeersOfAHostsFile(t *testing.T) {
	const rules = "www=192.0.2.1 www:80=192.0.2.1 www.a.test=192.0.2.2 x.test"
	spec := policy.SecurityGroupSpec{Egress: setOf(t, rules).Rules}
	wantText(t, "without a file", spelled(Set{Rules: WithLookups(spec, nil).Egress}), rules)
	wantText(t, "lookups", spelled(Set{Rules: WithLookups(spec, NewHosts(hostsFile)).Egress}),
		rules+" db.a.test:53/udp/private=10.0.0.1")
	if got := FromHosts(spec, hostsFile); len(got) != 1 || got[0].Domain != "www" {
		t.Errorf("got %v, want only www", got)
	}
}

func TestDenialsInAHostsFile(t *testing.T) {
	hosts := NewHosts(hostsFile + "\n10.0.0.1 other.test")
	got, warnings := setOf(t, "!*.a.test:25 !0.0.0.0/0:1").Denials.InHosts(hosts)
	wantText(t, "denials", got, "[192.0.2.1:25]")
	wantPart(t, "warnings", fmt.Sprint(warnings), "gives db.a.test the address 10.0.0.1")
	got, _ = setOf(t, "!a.test").Denials.InHosts(nil)
	wantText(t, "without a file", got, "[]")
}

func TestAHostsFileGivesAtMost256Names(t *testing.T) {
	s := setOf(t, "*.test !*.test")
	for names, want := range map[int]string{
		1:   "1 fixed, 1 lookups, 1 denials, 0 warnings",
		256: "256 fixed, 256 lookups, 256 denials, 0 warnings",
		257: "0 fixed, 256 lookups, 256 denials, 2 warnings",
	} {
		hosts := NewHosts(numbered(names, "2001:db8::%x h%[1]d.test"))
		rules, ofRules := WithHosts(s.Rules, hosts, nil)
		denials, ofDenials := s.Denials.InHosts(hosts)
		lookups := Grants(WithLookups(policy.SecurityGroupSpec{}, hosts).Egress...)
		wantText(t, fmt.Sprint(names), fmt.Sprintf("%d fixed, %d lookups, %d denials, %d warnings",
			len(Set{Rules: rules}.Fixed().Rules), len(lookups), len(denials), len(ofRules)+len(ofDenials)), want)
	}
}
