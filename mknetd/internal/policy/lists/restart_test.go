package lists

import (
	"strings"
	"testing"
)

func TestANewEndpointInheritsOnlyWhatCloses(t *testing.T) {
	const same, listAB = "the same", "mode: enforce, entries: [a.test, b.test]"
	const allUDP = "policy: {egress: [{protocol: udp}]}"
	for _, c := range []struct{ first, edits, next, want string }{
		{"", "allow a.test", same, "reject"},
		{"", "allow a.test !x.test", "mode: enforce, entries: [b.test]", "reject !x.test b.test"},
		{"", "allow a.test", "mode: audit, entries: [b.test]", "reject b.test"},
		{"", "allow !x.test", same, "!x.test"},
		{"", "set | PING, SITE", same, "reject"},
		{"", "learn", same, "allow"},
		{"", "set | PING", same, "allow"},
		{"", "set | egressDefault: reject", "mode: enforce, entries: [b.test]", "reject"},
		{"mode: enforce, entries: [a.test]", "allow b.test", same, "reject a.test"},
		{"mode: enforce, entries: [a.test]", "audit", same, "reject a.test"},
		{"mode: enforce, entries: [a.test]", "learn; enforce b.test", same, "reject a.test"},
		{"mode: enforce, entries: [a.test]", "set | egressDefault: allow", same, "reject a.test"},
		{"mode: enforce, entries: [a.test]", "set a.test/tcp/private", same, "reject a.test"},
		{"mode: enforce, entries: ['*.a.test', '!x.a.test']", "revoke !x.a.test", same, "reject !x.a.test *.a.test"},
		{"mode: enforce, entries: [a.test, b.test]", "revoke b.test", same, "reject a.test"},
		{"mode: enforce, entries: [a.test, b.test]", "set a.test c.test", same, "reject a.test"},
		{"mode: enforce, entries: ['a.test:1-9']", "set a.test:5-20", same, "reject a.test:5-9"},
		{"mode: audit, entries: [a.test]", "allow b.test; enforce", same, "reject a.test"},
		{"policy: {PING, SITE}", "set | SITE", same, "p.test"},
		{"policy: {PING, SITE}", "set b.test", same, "reject in/icmp"},
		{"mode: enforce, entries: [p.test]", "revoke p.test", "policy: {SITE}", "reject"},
		{"mode: enforce, entries: [p.test]", "revoke p.test", "operator: {replaces: true, policy: {SITE}}", "reject"},
		{"operator: {replaces: true, policy: {SITE}}", "allow b.test", same, "p.test"},
		{listAB, "set b.test", "mode: enforce, entries: [a.test, b.test, c.test]", "reject b.test c.test"},
		{listAB, "set b.test; revoke b.test; allow c.test", same, "reject"},
		{listAB, "set b.test; allow a.test", same, "reject a.test b.test"},
		{listAB, "revoke a.test; allow a.test", same, "reject a.test b.test"},
		{listAB, "revoke a.test; allow a.test; revoke a.test", same, "reject b.test"},
		{listAB, "revoke a.test; allow *.test", same, "reject a.test b.test"},
		{"mode: enforce, entries: [a.test/private]", "revoke a.test; allow a.test", same, "reject"},
		{"mode: enforce, entries: [a.test/private]", "set a.test", same, "reject"},
		{"policy: {PING, SITE}", "set | SITE", "entries: [c.test], policy: {PING, SITE}", "c.test p.test"},
		{allUDP, "set a.test", "mode: enforce, entries: [c.test], " + allUDP, "reject c.test"},
	} {
		l := stored(t, c.first)
		for line := range strings.SplitSeq(c.edits, "; ") {
			var err error
			l, _, err = l.Edit(changeOf(t, line))
			if err != nil {
				t.Fatalf("%v: %v", c, err)
			}
		}
		start := stored(t, strings.Replace(c.next, same, c.first, 1))
		for range 2 { // the endpoint after the next one inherits the same
			l = throughRecord(t, start.Inheriting(l.Kept()))
			wantResult(t, c.first+"; "+c.edits+"; "+c.next, rightsOf(l, HostEnv{}), nil, c.want)
		}
	}
}

// Release 0.11 has written these edits for `policy set b.test`, with the checksum of the list a.test, b.test.
func TestStoredSetKeepsItsMeaning(t *testing.T) {
	const sum = 225193423
	edits := stored(t, "operator: {mode: enforce, entries: [b.test], replaces: true}").Operator
	first := stored(t, "mode: enforce, entries: [b.test, a.test]")
	if !first.WasStoredAs(sum) || stored(t, "mode: enforce, entries: [a.test]").WasStoredAs(sum) {
		t.Fatal("the checksum must match its own list, and no other")
	}
	l := throughRecord(t, first.Inheriting(edits.MadeFor(first)))
	wantResult(t, "the same list", rightsOf(l, HostEnv{}), nil, "reject b.test")
	longer := stored(t, "mode: enforce, entries: [a.test, b.test, c.test]").Inheriting(l.Kept())
	wantResult(t, "then a longer list", rightsOf(longer, HostEnv{}), nil, "reject b.test c.test")
}
