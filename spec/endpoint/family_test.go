package endpoint_test

import (
	"net/netip"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/edges"
)

func TestAddressesOfBothFamilies(t *testing.T) {
	wantPrinted(t, "0.0.0.0/0 ::/0 1280", endpoint.IPv4.Anywhere(), endpoint.IPv6.Anywhere(), endpoint.MinMTU6)
	for mode, want := range map[endpoint.Mode]string{
		endpoint.Veth:        "10.0.0.2/30 fd00::2/64 fe80::1",
		endpoint.Multikernel: "10.0.0.2/30 fd00::2/128 fd00::1",
	} {
		ep := endpoint.Endpoint{Address: addressOf("10.0.0.2"), Subnet: prefixOf("10.0.0.0/30")}
		ep.Mode = mode
		wantPrinted(t, "[10.0.0.2] 1 true", ep.Addresses(), len(ep.IPs()), ep.IPv6.IsZero())
		for range 2 {
			ep.SetIPv6(endpoint.IP{
				Address: addressOf("fd00::2"), Subnet: prefixOf("fd00::/64"), Gateway: endpoint.ChildGateway6,
			})
		}
		ips := ep.IPs()
		wantPrinted(t, "[10.0.0.2 fd00::2] IPv4 IPv6 [ipv6]", ep.Addresses(), ips[0].Family(), ips[1].Family(), ep.Needs)
		wantPrinted(t, want, ep.Prefix(endpoint.IPv4), ep.Prefix(endpoint.IPv6), ep.HostAddress6())
	}
	twin := endpoint.Twin(addressOf("10.7.255.254"), prefixOf("10.4.0.0/14"), prefixOf("fd00::1:ff00:0/110"))
	wantPrinted(t, "fd00::1:ff03:fffe", twin)
}

// The ranges are those of RFC 4291 section 2.4 and RFC 6666.
func TestIPv6AddressesOfEndpoints(t *testing.T) {
	edges.Check(t, func(a netip.Addr) bool { return endpoint.ValidateAddress6(a) != nil },
		"::-ff:x", "100::-100:0:0:0:x", "fe80::-febf:x", "ff00::-ffff:x")
	for text, cause := range map[string]string{
		"fd00::1%lo": "zone", "::ffff:192.0.2.1": "write it as 192.0.2.1", "192.0.2.1": "must be a global",
	} {
		wantCause(t, text, endpoint.ValidateAddress6(addressOf(text)), cause)
		wantPrinted(t, "false", endpoint.IsHost6(addressOf(text)))
	}
	for text, cause := range map[string]string{
		"fc00::/8": "", "fc00::/7": "must be a global", "fe80::/64": "must be a global",
		"fd00::/120": "", "fd00::/121": "make it a /120", "fd00::1/64": "did you mean fd00::/64",
	} {
		wantCause(t, text, endpoint.ValidatePrefix6(prefixOf(text), prefixOf("10.0.0.0/24")), cause)
	}
}
