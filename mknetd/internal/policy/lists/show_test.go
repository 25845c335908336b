package lists

import (
	"fmt"
	"testing"

	"mknet/spec/policy"
)

func TestDescriptions(t *testing.T) {
	for _, c := range []struct{ keys, entries, policy, inFile string }{
		{"", "[]", "", ""},
		{"entries: ['!x.test'], operator: {entries: [old.test]}", "[]x.test", "deny: [x.test]", "deny: [x.test]"},
		{"entries: [a.test, '!x.test', '!y.test'], policy: {SITE}", "[a.test p.test]x.test, y.test", "", ""},
		{"policy: {PING}", "[]", "PING, egressDefault: allow", "PING, egressDefault: allow"},
		{"policy: {PING, WIDE}", "[]", "PING, WIDE", "PING, WIDE, egressDefault: reject"},
	} {
		d := stored(t, c.keys).Describe()
		wantText(t, c.keys, fmt.Sprint(d.Allow, d.Deny), c.entries)
		wantText(t, c.keys, d.Policy, string(policyText(t, c.policy)))
		wantText(t, c.keys, RulesOf(d), string(policyText(t, c.inFile)))
	}
	both := policy.SecurityGroupSpec{Deny: []string{"x.test"}, EgressDefault: policy.Allow}
	wantText(t, both, OnlyDenies(both), "false")
}

func TestShownPolicies(t *testing.T) {
	const everyName = "egress: [{to: [{domain: '*'}], protocol: tls, ports: [{port: 443}]}]"
	for keys, want := range map[string]string{
		"": "",
		"mode: enforce, entries: ['!x.test', '!a.test:25']": "deny: ['a.test:25', x.test], egressDefault: reject",
		"mode: learn, entries: [p.test]":                    "SITE, egressDefault: audit",
		"mode: learn, entries: ['*']":                       everyName + ", egressDefault: audit",
	} {
		l := stored(t, keys)
		wantText(t, keys, Shown(Compile(l, HostEnv{}).PolicyText(), l.Describe()), string(policyText(t, want)))
	}
}
