package lists

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"mknet/spec/allowlist"
	"mknet/spec/api"
)

type editCase struct{ keys, edits, want string }

func checkEdits(t *testing.T, at HostEnv, cases []editCase) {
	t.Helper()
	for _, c := range cases {
		l := stored(t, c.keys)
		var err error
		for line := range strings.SplitSeq(c.edits, "; ") {
			change := changeOf(t, line)
			change.Gateway = at.Gateway
			l, _, err = l.Edit(change)
			if err != nil {
				break
			}
		}
		wantResult(t, c.keys+"; "+c.edits, rightsOf(l, at), err, c.want)
	}
}

const (
	job       = "mode: enforce, entries: [a.test, 'localhost:80'], published: ['81']"
	container = "mode: enforce, entries: [a.test], NEIGHBOURS"
)

func TestRightsAfterAllowAndRevoke(t *testing.T) {
	checkEdits(t, HostEnv{}, []editCase{
		{"", "open", "error: want allow, revoke"},
		{"", "allow !localhost", "error: the host is open"},
		{"", "allow !localhost a.test", "reject !localhost a.test"},
		{"mode: enforce", "allow !localhost", "reject !localhost"},
		{"entries: ['localhost:80']", "allow !localhost", "!localhost"},
		{"", "allow !a.test", "!a.test"},
		{"", "allow !a.test; revoke !a.test", ""},
		{"", "allow | WIDE; allow | WIDE", "reject w.test/all"},
		{"mode: audit", "allow a.test | WIDE", "audit a.test w.test/all"},
		{"operator: {entries: [old.test]}", "allow a.test", "reject a.test"},
		{"policy: {PING}", "allow a.test", "reject a.test in/icmp"},
		{job, "allow -p82; allow -p82", "reject -p81 -p82 a.test localhost:80"},
		{job, "allow -px", "error: published"},
		{job, "revoke -p81 localhost:80", "reject a.test"},
		{job, "revoke -p81; revoke -p81", "error: is not open"},
		{job, "revoke a.test; revoke a.test", "error: is not in the policy"},
		{job, "audit; revoke localhost:80", "audit -p81 a.test"},
		{job, "learn; enforce b.test c.test; revoke b.test", "reject -p81 a.test c.test localhost:80"},
		{"policy: {SITE}, entries: [a.test]", "revoke a.test", "p.test"},
		{container + ", policy: {WIDE}", "revoke | WIDE", "reject 172.25.0.0/24:22 a.test in/udp"},
		{container, "set | WIDE; revoke | WIDE", "reject"},
		{container, "revoke 172.25.0.0/24:22", "reject a.test in/udp"},
	})
}

func TestRightsAfterSet(t *testing.T) {
	checkEdits(t, HostEnv{}, []editCase{
		{"", "set | deny: [x.test]", "!x.test"},
		{job, "set | deny: [x.test]", "error: would open all else"},
		{job, "set !x.test", "reject !x.test -p81"},
		{job, "set b.test | deny: [x.test]", "reject !x.test -p81 b.test"},
		{job, "set | deny: [x.test], PING, SITE", "!x.test -p81 in/icmp localhost:80 p.test"},
		{job, "set | deny: [x.test], egressDefault: deny", "deny !x.test -p81 localhost:80"},
		{job, "set | ingress: []", "error: add egressDefault: allow"},
		{job, "audit; set | PING", "error: add egressDefault: allow"},
		{"policy: {SITE}", "set | PING", "error: add egressDefault: allow"},
		{"", "allow !x.test; set | PING", "!x.test in/icmp"},
		{job, "set -p82 | SITE", "reject -p82 p.test"},
		{job, "set b.test | egressDefault: audit", "audit -p81 b.test"},
		{job, "set | PING, egressDefault: allow; set | SITE", "-p81 localhost:80 p.test"},
		{job, "set localhost:82; set | SITE", "-p81 localhost:82 p.test"},
		{job, "revoke localhost:80; set | SITE", "-p81 p.test"},
		{"policy: {PING, SITE}", "set b.test", "reject b.test in/icmp"},
		{"policy: {PING}", "set b.test | SITE", "reject b.test p.test"},
		{container, "set b.test; set c.test", "reject 172.25.0.0/24:22 c.test in/udp"},
		{container, "set | SITE; set c.test", "reject c.test"},
	})
	const ingress = "ingress: [{from: [{cidr: 172.30.0.1/32}], protocol: tcp, ports: [{port: 81}]}]"
	const relay = ingress + ", egress: [{to: [{cidr: 172.30.0.1/32}], protocol: tcp, ports: [{port: 80}]}]"
	checkEdits(t, child, []editCase{
		{job, "set | SITE", "p.test"},
		{job, "set | egressDefault: deny, " + ingress, "deny in/tcp:81"},
		{job, "set | " + relay, "-p81 172.30.0.1:80 in/tcp:81 localhost:80"},
		{job, "set | egressDefault: deny, " + relay + "; revoke localhost:80 -p81", "deny"},
	})
}

// An edit that stored more would hide later changes of the other parts.
func TestEditsStoreOnlyWhatTheyChange(t *testing.T) {
	const earlier = "since: '2020-01-01T00:00:00Z'"
	const now = "since: '2021-01-01T00:00:00Z'"
	for _, c := range []editCase{
		{job, "allow a.test localhost:80", ""},
		{job, "enforce", ""},
		{job, "revoke a.test", "revoked: [a.test]"},
		{job, "learn", "mode: learn, " + now},
		{"mode: enforce", "set b.test", "mode: enforce, entries: [b.test], replaces: true"},
		{"operator: {mode: learn, " + earlier + "}", "learn", "mode: learn, " + earlier},
		{"operator: {mode: learn, " + earlier + "}", "audit", "mode: audit, " + now},
		{"operator: {mode: learn, " + earlier + "}", "enforce", "mode: enforce"},
	} {
		change := changeOf(t, c.edits)
		change.Now = time.Date(2021, 1, 1, 0, 0, 0, 0, time.UTC)
		l, _, err := stored(t, c.keys).Edit(change)
		if err != nil || !l.Operator.Equal(stored(t, "operator: {"+c.want+"}").Operator) {
			t.Errorf("%v: got %s, %v", c, l.Encode(), err)
		}
	}
}

func TestChangesThatOnlyClose(t *testing.T) {
	for want, lines := range map[string][]string{
		"true": {"revoke a.test", "allow !a.test", "enforce", "set | egressDefault: reject"},
		"false": {
			"revoke !a.test", "allow a.test", "allow -p80", "allow | SITE", "set", "remove", "audit", "learn",
			"set | egressDefault: reject, PING", "set | egressDefault: deny, SITE", "set | egressDefault: allow",
		},
	} {
		for _, line := range lines {
			wantText(t, line, changeOf(t, line).OnlyCloses(), want)
		}
	}
}

func TestRequestsForChanges(t *testing.T) {
	for keys, want := range map[string]string{
		"action: audit":                                       "[]",
		"action: audit, entries: [a.test]":                    "error: take entries",
		"action: audit, entries: [a.test], published: ['80']": "error: take entries",
		"action: allow, policy: {SITE}":                       "error: only set",
		"action: allow, published: [x]":                       "error: published",
		"action: allow, entries: [localhost]":                 "error: opens nothing",
		"action: set, entries: [localhost]":                   "[]",
		"action: revoke, entries: ['224.0.0.1:1']":            "[224.0.0.1:1]",
		"action: set, entries: [224.0.0.1], policy: {}":       "error: opens nothing",
		"action: set, policy: {SITE, deny: [x.test]}":         "[!x.test p.test]",
		"action: set, policy: {deny: ['x.test:0']}":           "error: deny",
	} {
		var req api.ListRequest
		errJSON := json.Unmarshal([]byte(jsonOf(t, keys)), &req)
		c, err := ReadChange(req, never)
		got := allowlist.Set{Rules: c.Rules(), Denials: c.Entries.Denials}.Words()
		wantResult(t, keys, got, errors.Join(errJSON, err), want)
	}
}

func TestSetNamesTwentyKeptDenials(t *testing.T) {
	_, none, err := edited(t, started(t, "!x.test"), "set a.test !x.test")
	wantResult(t, "a file with all denials", none, err, "[]")
	for n, end := range map[int]string{1: " h01.test", 20: ",h20.test", 21: ",h20.test (and 1 more)"} {
		_, warnings, err := edited(t, started(t, strings.Join(numbered(n, "!h%02d.test"), " ")), "set a.test")
		if err != nil || len(warnings) != 1 || !strings.HasSuffix(warnings[0], end) {
			t.Errorf("%d denials: got %q, %v; want the end %q", n, warnings, err, end)
		}
	}
}
