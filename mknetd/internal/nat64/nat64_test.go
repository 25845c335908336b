package nat64

import (
	"net/netip"
	"testing"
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
