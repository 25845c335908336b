package allowlist

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing"

	"mknet/spec/policy"
)

func TestOperationsOfSets(t *testing.T) {
	operations := map[string]func(s, other Set) Set{
		"plus": Set.Plus, "minus": Set.Minus, "common": Set.Common, "beyond": Set.Beyond,
		"within": Set.Within, "covered by": Set.CoveredBy,
	}
	for _, c := range []struct{ set, operation, other, want string }{
		{"a.test localhost:2 !x.test", "plus", "localhost:1-2 !x.test", "a.test !x.test localhost:1 localhost:2"},

		{"a.test:10-20", "minus", "a.test:9,21 b.test:15 a.test:15/udp *:15", "a.test:10-20"},
		{"a.test:10-20", "minus", "a.test:10,20", "a.test:11-19"},
		{"a.test:10-20", "minus", "a.test:11-19", "a.test:10,20"},
		{"a.test:*", "minus", "a.test:1,65535", "a.test:2-79 a.test:80 a.test:81-442 a.test a.test:444-65534"},
		{"a.test/private a.test/tcp b.test", "minus", "a.test", "b.test"},
		{"every:80 a.test:80", "minus", "every:80", "every:80 a.test:80"},
		{"192.0.2.0/24:80 192.0.2.0/25:80", "minus", "192.0.2.0/24:80", "192.0.2.0/25:80"},
		{"localhost:1-2 !a.test !b.test", "minus", "localhost:2-3 !a.test !b.test:80", "!b.test localhost:1"},

		{"a.test:1-10 a.test:11 b.test:10", "common", "a.test:10", "a.test:1-10"},
		{"localhost:1-2 !a.test !b.test", "common", "localhost:2-3 !b.test", "!b.test localhost:2"},

		{"a.test:1-3 a.test:1-4 a.test:4", "beyond", "a.test:1-2,3", "a.test:1-4"},
		{"a.test b.test c.test", "beyond", "*.test a.test/tcp b.test/private", "a.test b.test c.test"},
		{"localhost:1-2 !a.test !b.test", "beyond", "localhost:2 !b.test", "!a.test localhost:1"},

		{"a.test:1-9 b.test:9 localhost:1-2", "within", "a.test:9-20 *:9 localhost:2-3", "a.test:9 localhost:2"},

		{"a.test x.a.test xa.test 192.0.2.1", "covered by", "*.a.test", "x.a.test"},
		{"a.test/private b.test/private c.test", "covered by", "a.test b.test/private", "b.test/private"},
		{"a.test/private=10.0.0.1", "covered by", "a.test", "a.test/private=10.0.0.1"},
		{"a.test/tcp b.test c.test:1-9", "covered by", "a.test b.test/tcp c.test:9/private", "b.test c.test:9"},
		{"192.0.2.0/23:1 192.0.2.255:1 192.0.3.0:1", "covered by", "192.0.2.0/24:1", "192.0.2.255:1"},
		{"a.test:1 [2001:db8::1]:1", "covered by", "0.0.0.0/0:1", ""},
	} {
		wantText(t, c, spelled(operations[c.operation](setOf(t, c.set), setOf(t, c.other))), c.want)
	}
}

func TestEmptySets(t *testing.T) {
	for text, want := range map[string]string{
		"": "true false", "!a.test": "false false",
		"a.test": "false true", "localhost:1": "false true", "a.test localhost:1": "false true",
	} {
		s := setOf(t, text)
		wantText(t, text, fmt.Sprint(s.IsZero(), s.Allows()), want)
	}
}

func TestSplitKeepsWhatNoEntrySays(t *testing.T) {
	const rules = "a.test=192.0.2.1 b.test/all every:80 127.0.0.2:80 224.0.0.1:80"
	s := setOf(t, "c.test 192.0.2.1/icmp "+rules)
	entries, others := Split(s.Rules)
	wantText(t, "entries", spelled(entries), "c.test 192.0.2.1/icmp")
	wantText(t, "others", spelled(Set{Rules: others}), rules)
	wantText(t, "fixed", spelled(s.Fixed()), "a.test=192.0.2.1")
}

func TestSetsInJSON(t *testing.T) {
	var s Set
	errRead := json.Unmarshal([]byte(`["a.test:80,443","!b.test","localhost:1","localhost","db","*","80-90."]`), &s)
	s.Rules = append(s.Rules, Localhost(2).Rule()) // it opens nothing, but its entry would
	text, errWrite := json.Marshal(s)
	if err := errors.Join(errRead, errWrite); err != nil {
		t.Fatal(err)
	}
	wantText(t, "words", string(text),
		`["!b.test","*:443","80-90.","a.test","a.test:80","db:443","localhost","localhost:1"]`)
	isRead := func(text string) bool { return json.Unmarshal([]byte(text), new(Set)) == nil }
	wantEach(t, "is read", isRead, `[] ["localhost:1-32768"]`,
		`"a.test" ["a.test:0"] ["a.test:1,*"] ["a™.test"] ["localhost:1-32769"]`)
}

func TestJoinedRulesHaveOneOrder(t *testing.T) {
	const sorted = "192.0.2.1:9 192.0.2.2:8 a.test:6 a.test:6-7 a.test:7 a.test:5/udp a.test:4/private b.test:3"
	rules := setOf(t, sorted).Rules
	for range 2 {
		wantText(t, rules, spelled(Set{Rules: Joined(rules)}), sorted)
		slices.Reverse(rules)
	}
}

func TestWhatAGrantOpens(t *testing.T) {
	for _, c := range []struct{ grant, yes, no string }{
		{"a.test:10-20", "a.test:1-10 a.test:20/tls a.test/all", "a.test:9 a.test:21 a.test:10/udp x.a.test:10"},
		{"a.test/all", "a.test/icmp a.test:1/private", "a.tesu every"},
		{"*.a.test", "x.a.test x.y.a.test *.a.test", "a.test xa.test *.test"},
		{"*", "a.test", "192.0.2.1 every"},
		{"192.0.2.0/24", "192.0.2.0 192.0.2.255 192.0.2.0/24", "192.0.1.255 192.0.3.0 192.0.2.0/23 a.test"},
		{"0.0.0.0/0", "a.test 192.0.2.1", "2001:db8::1"},
		{"128.0.0.0/1", "192.0.2.1", "a.test"},
		{"every:80", "a.test:80 [2001:db8::1]:80", "a.test:81"},
	} {
		opens := func(word string) bool { return grantOf(t, c.grant).Opens(grantOf(t, word)) }
		wantEach(t, c.grant, opens, c.yes, c.no)
	}
	wantText(t, "a rule without ports", Grants(policy.GroupEgress{Protocol: policy.UDP}), "[every address:1-65535/udp]")
	sctp := Grant{policy.Peer{Domain: "a.test"}, policy.SCTP, []policy.PortRange{{From: 9, To: 9}}}
	wantText(t, "SCTP", sctp, "a.test:9/sctp")
}
