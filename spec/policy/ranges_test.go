package policy_test

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"mknet/spec/policy"
	"mknet/tests/lab/edges"
)

func TestRangeOfAPrefix(t *testing.T) {
	for prefix, want := range map[string]string{
		"0.0.0.0/0":       "0.0.0.0-255.255.255.255",
		"172.20.0.1/12":   "172.16.0.0-172.31.255.255",
		"192.0.2.4/31":    "192.0.2.4-192.0.2.5",
		"192.0.2.4/32":    "192.0.2.4",
		"::/0":            "::-ffff:x",
		"2001:db8::/33":   "2001:db8::-2001:db8:7fff:x",
		"2001:db8::4/127": "2001:db8::4-2001:db8::5",
	} {
		r := policy.RangeOf(netip.MustParsePrefix(prefix))
		edges.Check(t, r.Contains, want)
		if r.Contains(netip.MustParseAddr("::ffff:192.0.2.4")) != (prefix == "::/0") {
			t.Errorf("%s confuses the families", prefix)
		}
	}
}

func TestRangeWithoutHoles(t *testing.T) {
	for texts, want := range map[string]string{
		"::f/128 ::20/128 ::2/128 ::30/128 0.0.0.0/0": "[{::10 ::1f}]",
		"::10/128 ::1f/128":                           "[{::11 ::1e}]",
		"::1e/128 ::11/128":                           "[{::10 ::10} {::12 ::1d} {::1f ::1f}]",
		"::14/126 ::15/128 ::14/126 ::18/128":         "[{::10 ::13} {::19 ::1f}]",
		"::/0":                                        "[]",
	} {
		var holes []netip.Prefix
		for text := range strings.FieldsSeq(texts) {
			holes = append(holes, netip.MustParsePrefix(text))
		}
		if got := fmt.Sprint(policy.RangeOf(netip.MustParsePrefix("::10/124")).Without(holes)); got != want {
			t.Errorf("without %s: got %s, want %s", texts, got, want)
		}
	}
}
