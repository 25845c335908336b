package policy_test

import (
	"net/netip"
	"strings"
	"testing"

	"mknet/spec/policy"
)

func TestFamilyWarnings(t *testing.T) {
	group := func(rules string) []byte { return documentOf(policy.KindSecurityGroup, "{egress: ["+rules+"]}") }
	acl := func(rules string) []byte { return documentOf(policy.KindNetworkACL, "{ingress: ["+rules+"]}") }
	const private, rest = "{priority: 1, action: deny, cidr: 10.0.0.0/8}, ", "{priority: 9, action: allow}"
	for _, c := range []struct {
		text []byte
		want string
	}{
		{acl(private + rest), "spec.ingress[1]: allows every IPv6 address, but spec.ingress[0] denies only IPv4"},
		{acl(`{priority: 1, action: deny, cidr: "::/0"}, ` + rest), "allows every IPv4 address"},
		{acl(private + `{priority: 2, action: deny, cidr: "fc00::/7"}, ` + rest), ""},
		{acl("{priority: 1, action: deny, protocol: udp}, " + rest), ""},
		{acl("{priority: 1, action: allow, cidr: 0.0.0.0/0}, {priority: 2, action: deny}"), "0.0.0.0/0 does not open IPv6"},
		{acl(`{priority: 1, action: allow, cidr: 0.0.0.0/0}, {priority: 2, action: deny, cidr: "::/0"}`), ""},
		{group(`{to: [{cidr: "::/0"}]}`), "::/0 does not open IPv4"},
		{group(`{to: [{cidr: "::/0"}]}, {to: [{cidr: 0.0.0.0/0}]}`), ""},
		{group(`{to: [{cidr: 10.0.0.0/8}]}, {protocol: tcp}`), ""},
	} {
		objects, err := policy.Parse(c.text)
		if err != nil {
			t.Fatal(err)
		}
		if got := policy.FamilyWarnings(objects[0]); len(got) != min(1, len(c.want)) || !strings.Contains(strings.Join(got, ""), c.want) {
			t.Errorf("%s:\ngot %q, want %q", c.text, got, c.want)
		}
	}
}

func TestSmallestSubnetOfEitherFamilyDecides(t *testing.T) {
	text := ""
	for name, subnet := range map[string]string{"wide6": "fd00::/64", "four": "10.0.0.0/24", "one6": "fd00::7/128"} {
		text += "---\n{apiVersion: mknet.internal/v1, kind: NetworkACL, metadata: {name: " + name + "}, spec: {}}\n---\n" +
			"{apiVersion: mknet.internal/v1, kind: Attachment, metadata: {name: " + name + "}, spec: {networkACLRef: {name: " + name + "}, subnets: ['" + subnet + "']}}\n"
	}
	objects, err := policy.Parse([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	set, _ := policy.NewSet(objects...)
	for want, a := range map[string][2]string{"wide6": {"10.1.0.1", "fd00::1"}, "four": {"10.0.0.1", "fd00::1"}, "one6": {"10.0.0.1", "fd00::7"}} {
		got := set.For(policy.Endpoint{Address: netip.MustParseAddr(a[0]), Address6: netip.MustParseAddr(a[1])}, nil).ACL
		if got == nil || got.Metadata.Name != want {
			t.Errorf("%s has %v, want %s", a, got, want)
		}
	}
}
