package access

import (
	"net/netip"
	"slices"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// The other tests send to stand-ins. This one only reads the rules of a node without the key
// metadataAddresses, in both layers.
func rulesHaveTheDefaultMetadataAddresses(t *testing.T, f netlab.Family) {
	want := []string{"169.254.169.254", "169.254.170.2", "168.63.129.16", "100.100.100.200", "192.0.0.192"}
	if f == netlab.IPv6 {
		ipv4 := want
		want = []string{"fd00:ec2::254", "fd00:ec2::23", "fd20:ce::254", "fd00:c1::a9fe:a9fe"}
		for _, a := range ipv4 {
			want = append(want, "64:ff9b::"+a, "64:ff9b:1::"+a) // by NAT64
		}
	}
	for _, command := range []string{
		"nft list table " + f.Pick("ip", "ip6") + " mknet",
		f.Pick("iptables", "ip6tables") + "-save | grep 'MKNET-NEW.*-j DROP'",
	} {
		rules := netlab.Run(t, "sh", "-ec", command)
		words := strings.FieldsFunc(rules, func(r rune) bool { return strings.ContainsRune(" \t\n,/", r) })
		for _, a := range want {
			if !slices.Contains(words, netip.MustParseAddr(a).String()) {
				t.Errorf("%s lacks %s:\n%s", command, a, rules)
			}
		}
	}
}
