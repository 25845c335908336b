package nat64

import (
	"net/netip"
	"testing"

	"mknet/tests/lab/edges"
)

// The addresses are those of RFC 6052, section 2.4.
func TestEveryLength(t *testing.T) {
	ipv4 := netip.MustParseAddr("192.0.2.33")
	for prefix, address := range map[string]string{
		"2001:db8::/32":         "2001:db8:c000:221::",
		"2001:db8:100::/40":     "2001:db8:1c0:2:21::",
		"2001:db8:122::/48":     "2001:db8:122:c000:2:2100::",
		"2001:db8:122:300::/56": "2001:db8:122:3c0:0:221::",
		"2001:db8:122:344::/64": "2001:db8:122:344:c0:2:2100:0",
		"2001:db8:122:344::/96": "2001:db8:122:344::192.0.2.33",
	} {
		site, a := Prefixes{netip.MustParsePrefix(prefix)}, netip.MustParseAddr(address)
		if there, back := Embed(site[0], ipv4), site.Translate(a); !IsPrefix(site[0]) || there != a || back != ipv4 {
			t.Errorf("%s: got %s and %s, want %s and %s", prefix, there, back, a, ipv4)
		}
		mask := site.Mask(a)
		for i := range 16 {
			b := a.As16()
			b[i]++
			if same := site.Translate(netip.AddrFrom16(b)) == ipv4; same != (mask != nil && mask[i] == 0) {
				t.Errorf("%s: the mask %s is wrong in byte %d", prefix, mask, i)
			}
		}
	}
}

func TestEdgesOfPrefixes(t *testing.T) {
	site := Prefixes{netip.MustParsePrefix("2001:db8::/32")}
	isTranslated := func(a netip.Addr) bool { return site.Translate(a) != a }
	edges.Check(t, isTranslated, "64:ff9b::-64:ff9b::255.255.255.255", "2001:db8::-2001:db8:x")
	edges.Check(t, Local.Contains, "64:ff9b:1::-64:ff9b:1:x")
	for _, text := range []string{"192.0.2.1/32", "2001:db8::/31", "2001:db8::/72", "2001:db8::/97"} {
		if IsPrefix(netip.MustParsePrefix(text)) {
			t.Errorf("%s counts as the prefix of a translator", text)
		}
	}
}

func TestMasks(t *testing.T) {
	site := Prefixes{netip.MustParsePrefix("2001:db8:100::/40")}
	for address, want := range map[string]string{
		"2001:db8:1c0:2:21::":  "ffffffffffffffff00ff000000000000",
		"2001:db8:1c0:2:21::1": "<nil>",
		"2001:db8:2c0:2:21::":  "<nil>",
		"64:ff9b::192.0.2.33":  "<nil>",
	} {
		if got := site.Mask(netip.MustParseAddr(address)).String(); got != want {
			t.Errorf("%s: got %s, want %s", address, got, want)
		}
	}
}
