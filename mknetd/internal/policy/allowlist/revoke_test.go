package allowlist

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"mknet/spec/policy"
)

// heldBy reads a list or a policy.
func heldBy(t *testing.T, text string) policy.SecurityGroupSpec {
	t.Helper()
	if strings.HasPrefix(text, "egress") {
		own, err := policy.ParseOwn([]byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return own.Spec
	}
	list, err := Parse(Options{}, text)
	if err != nil {
		t.Fatal(err)
	}
	return policy.SecurityGroupSpec{}.Allowing(list.Rules...)
}

func TestRevoke(t *testing.T) {
	for _, c := range []struct{ held, entries, want string }{
		{"a.test b.test", "A.test.", "[b.test] []"},
		{"a.test/private a.test/tcp", "https://a.test", "[] [] reject"},
		{"a.test:1-9 b.test:1-9", "a.test:1,5", "[b.test:1-9 a.test:2-4,6-9] [the policy still allows a.test:2-4,6-9]"},
		{"a.test:80,443 a.test/icmp", "a.test:* a.test/icmp", "[] [] reject"},
		{"*.a.test x.a.test a.test", "*.a.test", "[x.a.test a.test] [the policy still allows x.a.test]"},
		{"*.a.test x.a.test xa.test", "x.a.test *.a.test", "[xa.test] []"},
		{"egress: [{to: [{domain: a.test}], protocol: tcp}]", "a.test", "[a.test:1-442,444-65535]"},
		{"*.a.test x.a.test", "x.a.test", "x.a.test stays open, because the policy allows *.a.test:"},
		{"192.0.2.0/24:80", "192.0.2.1:80", "192.0.2.1:80 stays open, because the policy allows 192.0.2.0/24:80"},
		{"a.test 0.0.0.0/0:443", "a.test", "a.test stays open"},
		{"192.0.2.1:80 [::/0]:80", "192.0.2.1:80", "[[::/0]:80] []"},
		{"egress: [{protocol: all}]", "a.test", "a.test stays open, because the policy allows every address"},
		{"a.test b.test", "a.test c.test", "c.test is not in the policy"},
		{"a.test:80", "a.test", "a.test is not in the policy, which has a.test:80"},
		{"a.test 192.0.2.1:53/udp", "a.test", "without a name in the policy"},
		{"egressDefault: audit", "a.test", "no policy of its own closes"},
	} {
		rest, warnings, err := Revoke(heldBy(t, c.held), heldBy(t, c.entries).Egress)
		got := fmt.Sprintln(Grants(rest.Egress...), warnings, rest.EgressDefault)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasPrefix(got, c.want) {
			t.Errorf("%s without %s: got %s, want %s", c.held, c.entries, got, c.want)
		}
	}
}

// A policy must behave as a set of names with ports, and change only if that set does.
func TestAddAndRevokeFollowASet(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	spec := policy.SecurityGroupSpec{EgressDefault: policy.Reject}
	want := map[string]bool{}
	for range 3000 {
		first := 65526 + random.IntN(10)
		entry := fmt.Sprintf("n%d.test:%d-%d", random.IntN(3), first, first+random.IntN(65536-first))
		rules := heldBy(t, entry).Egress
		before := spec
		size := len(want)
		if random.IntN(2) == 0 {
			spec = Add(spec, rules)
			maps.Copy(want, openPairs(rules))
		} else {
			spec, _, _ = Revoke(spec, rules)
			for pair := range openPairs(rules) {
				delete(want, pair)
			}
		}
		if !maps.Equal(openPairs(spec.Egress), want) || reflect.DeepEqual(before, spec) != (size == len(want)) {
			t.Fatalf("%s has turned %v into %v, want %v", entry, before, spec, want)
		}
	}
}

func openPairs(rules []policy.GroupEgress) map[string]bool {
	pairs := map[string]bool{}
	for _, g := range Grants(rules...) {
		for _, r := range g.Ports {
			for port := int(r.From); port <= int(r.To); port++ {
				pairs[fmt.Sprint(g.Peer.Domain, ":", port)] = true
			}
		}
	}
	return pairs
}
