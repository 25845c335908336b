package policy_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"mknet/spec/policy"
)

func TestParseOwn(t *testing.T) {
	const spec = `{egressDefault: reject, egress: [{to: [{domain: "*.Example.ORG.", private: true}]}]}`
	const want = `{"egress":[{"to":[{"domain":"*.example.org","private":true}],"protocol":"all"}],"egressDefault":"reject"}`
	for _, text := range []string{spec, want, "{apiVersion: mknet.internal/v1, kind: SecurityGroup, metadata: {name: a}, spec: " + spec + "}"} {
		own, err := policy.ParseOwn([]byte(text))
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if got, _ := json.Marshal(own.Spec); string(got) != want || own.Key() != policy.OwnKey {
			t.Errorf("%s: is %s %s, want %s", text, own.Key(), got, want)
		}
	}
	to := func(peer string) string { return "egress:\n- to: [{" + peer + "}]" }
	for text, fault := range map[string]string{
		"":                                     "has 0 documents",
		spec + "\n---\n" + spec:                "has 2 documents",
		"kind: NetworkACL":                     "want SecurityGroup",
		"egres: []":                            "is not a field",
		"ingress: [{from: [{domain: a.org}]}]": "only in egress",
		to(`domain: ""`):                       "line 2: policy: egress[0].to[0].domain",
		to("domain: null"):                     "is null",
		to("domain: a..org"):                   "each label",
		to(`domain: "a b.org"`):                "each label",
		to(`domain: "*."`):                     "whole first label",
		to(`domain: "*a.org"`):                 "whole first label",
		to(`domain: "https://a.org"`):          "without scheme",
		to("domain: 192.0.2.1"):                "use cidr",
		to("domain: bücher.example"):           "xn--",
		to(`domain: "*` + strings.Repeat(".a", 15) + `"`): "at most 14 labels",
		to("domain: a.org, private: maybe"):               "true or false",
		to("domain: a.org, cidr: 10.0.0.0/8"):             "exactly one",
		to("private: true, cidr: 10.0.0.0/8"):             "only with domain",
	} {
		if _, err := policy.ParseOwn([]byte(text)); err == nil || !strings.Contains(err.Error(), fault) {
			t.Errorf("%q: %v, want %q", text, err, fault)
		}
	}
}

func TestEmptyListOpensNoEgress(t *testing.T) {
	for spec, refused := range map[string]bool{
		"{egress: []}": true, "{egressDefault: reject, egress: [{to: [], protocol: tcp}]}": true,
		"{egressDefault: reject, egress: []}": false, "{egress: [{protocol: tcp}]}": false, "{ingress: []}": false,
		"{egress: [{protocol: tcp, ports: []}]}": true, "{ingress: [{protocol: tcp, ports: []}]}": true, "{ingress: [{from: []}]}": true,
	} {
		for _, text := range []string{spec, "{apiVersion: mknet.internal/v1, kind: SecurityGroup, metadata: {name: a}, spec: " + spec + "}"} {
			if _, err := policy.ParseOwn([]byte(text)); (err != nil) != refused || refused && !strings.Contains(err.Error(), "would allow every") {
				t.Errorf("%s: %v, want refused: %t", text, err, refused)
			}
		}
	}
}

func TestMatchDomain(t *testing.T) {
	for name, want := range map[string]bool{
		"a.example.org": true, "A.b.Example.ORG.": true, strings.Repeat("a.", 100) + "example.org": true,
		"example.org": false, "badexample.org": false, "a.example.org.test": false, `a\.example.org`: false, "": false,
	} {
		if got := policy.MatchDomain("*.example.org", name); got != want {
			t.Errorf("*.example.org matches %q: %t, want %t", name, got, want)
		}
	}
}

// mknetd stores an accepted policy as JSON, and reads it again at each start.
func FuzzParseOwn(f *testing.F) {
	f.Add(`{egressDefault: reject, egress: [{to: [{domain: "*.Example.ORG.", private: true}, {cidr: 10.0.0.0/8}], protocol: tcp, ports: [{port: 1}]}]}`)
	f.Add(`{apiVersion: mknet.internal/v1, kind: SecurityGroup, metadata: {name: a}, spec: {egress: [{}], ingress: [{from: []}]}}`)
	f.Fuzz(func(t *testing.T, text string) {
		own, err := policy.ParseOwn([]byte(text))
		if err != nil {
			return
		}
		stored, err := json.Marshal(own.Spec)
		if err != nil {
			t.Fatal(err)
		}
		again, err := policy.ParseOwn(stored)
		if err != nil {
			t.Fatalf("%s is refused: %v", stored, err)
		}
		for _, d := range policy.Directions {
			if before, after := fmt.Sprint(own.Rules(d)), fmt.Sprint(again.Rules(d)); before != after {
				t.Fatalf("%s: %s became %s", d, before, after)
			}
		}
	})
}

// A pattern keeps its form, and matches the names that the manual says.
func FuzzDomain(f *testing.F) {
	f.Add("*.Example.org.", "a.b.EXAMPLE.org")
	f.Add("example.org", "badexample.org")
	f.Add("*.example.org", `a\.example.org`)
	f.Fuzz(func(t *testing.T, text, name string) {
		pattern, err := policy.ParseDomain(text)
		if err != nil {
			return
		}
		if again, err := policy.ParseDomain(pattern); again != pattern {
			t.Fatalf("%q became %q, then %q (%v)", text, pattern, again, err)
		}
		got := policy.MatchDomain(pattern, name)
		if name, err = policy.ParseDomain(name); err != nil || name[0] == '*' {
			return
		}
		if suffix, wildcard := strings.CutPrefix(pattern, "*"); got != (name == pattern || wildcard && strings.HasSuffix(name, suffix)) {
			t.Fatalf("%q matches %q: %t", pattern, name, got)
		}
	})
}
