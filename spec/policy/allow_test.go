package policy

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func TestParseTarget(t *testing.T) {
	for target, want := range map[string]string{
		"Example.org":          `{"domain":"example.org"}],"protocol":"tls","ports":[{"port":443}]`,
		"*.example.org:22":     `{"domain":"*.example.org"}],"protocol":"tcp","ports":[{"port":22}]`,
		"example.org:8443/tls": `"protocol":"tls","ports":[{"port":8443}]`,
		"example.org/udp":      `"protocol":"udp","ports":[{"port":443}]`,
		"https://example.org":  "is a URL",
		"example.org/simple":   "cannot name a path",
		"example.org:":         "the port must be",
		"example.org:65536":    "the port must be",
		"192.0.2.1":            "cidr",
		"192.0.2.1:22":         "cidr",
		"2001:db8::1":          "cidr",
		"[2001:db8::1]:22":     "cidr",
		"":                     "each label",
	} {
		rule, err := ParseTarget(target)
		text, _ := json.Marshal(rule)
		if got := fmt.Sprint(string(text), err); !strings.Contains(got, want) {
			t.Errorf("%q: %s, want %s", target, got, want)
		}
	}
}

func TestAllowingFillsRulesToTheLimit(t *testing.T) {
	all := GroupEgress{Protocol: TCP, Ports: []PortRange{{22, 22}}}
	spec := SecurityGroupSpec{Egress: []GroupEgress{all}}
	for i := range MaxDomains + 10 {
		rule, err := ParseTarget(fmt.Sprintf("n%d.example.org:22", i%MaxDomains))
		if err != nil {
			t.Fatal(err)
		}
		spec = spec.Allowing(rule)
	}
	text, _ := json.Marshal(spec)
	if _, err := ParseOwn(text); err != nil || len(spec.Egress) != 9 || len(spec.Egress[0].To) > 0 {
		t.Errorf("%d rules, the first with %d peers: %v; want the rule for all peers, and 8 more", len(spec.Egress), len(spec.Egress[0].To), err)
	}
}
