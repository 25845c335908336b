package denylist

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"mknet/mknetd/internal/policy/allowlist"
	"mknet/spec/policy"
)

func TestAnEntryIsClosedOrRefused(t *testing.T) {
	const closed, dead = "closed already", "dead address"
	for _, c := range []struct {
		allow, deny string
		otherwise   policy.Action
		want        string
	}{
		{"", "b.test", policy.Reject, closed},
		{"a.test", "b.test *.a.test", policy.Reject, closed},
		{"*.a.test", "a.test", policy.Reject, closed},
		{"a.test", "a.test:80 192.0.2.1/icmp 10.0.0.1 192.0.2.1:443/udp", policy.Reject, closed},
		{"*:22", "https://B.test/v1", policy.Reject, dead},
		{"*.test", "*.b.test:80,443", policy.Reject, dead},
		{"a.test", "b.test", policy.Audit, dead},
		{"a.test:22", "a.test", policy.Reject, "a.test is also allowed"},
		{"*.x.a.test", "*.a.test", policy.Reject, "is also allowed"},
		{"*.test:1-100", "b.test:80", policy.Reject, "*.test may open it"},
		{"a.test", "192.0.2.1", policy.Reject, "a.test may open it"},
		{"a.test/private", "10.0.0.1", policy.Reject, "may open it"},
		{"192.0.2.0/24:22", "192.0.2.1:*", policy.Reject, "may open it"},
		{"192.0.2.0/24:80", "192.0.2.1", policy.Reject, "may open it"},
		{"", "192.0.2.1", policy.Audit, "allows all"},
		{"", "b.test", policy.Allow, "sees no lookups"},
		{"192.0.2.1:53/udp", "b.test", policy.Reject, "sees no lookups"},
	} {
		allowed, err := allowlist.Parse(allowlist.Options{}, c.allow)
		list, fault := Parse(c.deny)
		if err != nil || fault != nil {
			t.Fatal(c, err, fault)
		}
		spec, err := list.CloseNames(policy.SecurityGroupSpec{Egress: allowed.Rules, EgressDefault: c.otherwise})
		got := closed
		if err := errors.Join(err, list.CheckServices(spec)); err != nil {
			got = err.Error()
		} else if strings.Contains(fmt.Sprint(spec), Nowhere.String()) {
			got = dead
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}
