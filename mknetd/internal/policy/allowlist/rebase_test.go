package allowlist

import (
	"encoding/json"
	"strings"
	"testing"

	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

func TestRebase(t *testing.T) {
	of := func(entries string) endpoint.Policy { // an address also gets ingress, as siblings do
		list, err := Parse(Options{}, strings.Fields(entries)...)
		if err != nil {
			t.Fatal(err)
		}
		spec := policy.SecurityGroupSpec{EgressDefault: policy.Reject}.Allowing(list.Rules...)
		for _, r := range list.Rules {
			if r.To[0].CIDR.IsValid() {
				spec.Ingress = append(spec.Ingress, policy.GroupIngress{From: r.To, Protocol: policy.AnyProtocol})
			}
		}
		text, err := json.Marshal(spec)
		if err != nil {
			t.Fatal(err)
		}
		return endpoint.Policy(text)
	}
	noDefault := endpoint.Policy(strings.Replace(string(of("a")), `,"egressDefault":"reject"`, "", 1))
	audit := func(entries string) endpoint.Policy {
		return endpoint.Policy(strings.Replace(string(of(entries)), "reject", "audit", 1))
	}
	moved := func(entries string) endpoint.Policy {
		const inHosts = `"domain":"a","private":true,"address":"192.0.2.1"`
		return endpoint.Policy(strings.Replace(string(of(entries)), `"domain":"a"`, inHosts, 1))
	}
	twice := KeepRevoked(of("b"), of("a b"), of("b x"), of("b"))
	const allPeers = `{"egress":[{"protocol":"udp"}],"egressDefault":"reject"}`
	for name, c := range map[string]struct{ own, before, after, want endpoint.Policy }{
		"no change of the operator": {of("a"), of("a"), of("b"), of("b")},
		"connect":                   {of("a x"), of("a"), of("a b"), of("a x b")},
		"disconnect":                {of("a b c:80 x"), of("a b c:80"), of("a"), of("a x")},
		"another port stays":        {of("a b b:80"), of("a b"), of("a"), of("a b:80")},
		"other siblings":            {of("192.0.2.0/24 x"), of("192.0.2.0/24"), of("203.0.113.0/24"), of("x 203.0.113.0/24")},
		"narrowed":                  {of("a b"), of("a b c"), of("a c d"), of("a")},
		"rest of a revoked range":   {of("a b:80-89"), of("a b:80-90"), of("a"), of("a")},
		"a range shrinks":           {of("b:80-89"), of("b:80-90"), of("b:85-99"), of("b:85-89")},
		"a name gets an address":    {of("a"), of("a b"), moved("a b"), moved("a")},
		"a name loses its address":  {moved("a"), moved("a b"), of("a b"), of("a")},
		"last rule":                 {noDefault, of("a b"), of("b"), of("")},
		"rule for all peers":        {allPeers, of("a"), of("b"), allPeers},
		"first list":                {`{"egressDefault":"audit"}`, "", of("a"), of("a")},
		"cut off, and a first list": {of(""), "", of("a"), of("")},
		"audit begins":              {of("a x"), of("a"), audit("a"), audit("a x")},
		"audit ends":                {audit("a x"), audit("a"), of("a b"), of("a x b")},
		"narrowed before audit":     {of(""), of("a"), audit("a"), of("")},
		"narrowed during audit":     {of("a"), audit("a"), audit("a b"), of("a")},
		"revoked network returns":   {of("b x"), twice, of("a b"), of("b x")},
		"ordinary networks":         {of("x"), "", "", of("x")},
		"no longer internal":        {of("a x"), of("a"), "", ""},
		"narrowed, and no base":     {of("x"), of("a"), "", of("x")},
	} {
		got, err := Rebase(c.own, c.before, c.after)
		if err != nil || got != c.want {
			t.Errorf("%s: got %s, %v; want %s", name, got, err, c.want)
		}
	}
}
