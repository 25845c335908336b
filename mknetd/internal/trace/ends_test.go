package trace

import (
	"net/netip"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
)

// knownEnds returns endpoints with all kinds of names. Some names belong to several.
func knownEnds() []endpoint.Endpoint {
	at := func(first byte, address, containerID, ifName string, state endpoint.State, pod endpoint.Pod) endpoint.Endpoint {
		return endpoint.Endpoint{
			Generation: endpoint.Generation{0xab, first}, Address: netip.MustParseAddr(address), State: state, Pod: pod,
			Attachment: endpoint.Attachment{Network: "mknet", ContainerID: containerID, IfName: ifName},
		}
	}
	return []endpoint.Endpoint{
		at(0x01, "10.88.0.2", "c1", "eth0", endpoint.Ready, endpoint.Pod{Namespace: "shop", Name: "web"}),
		at(0x02, "10.88.0.3", "c2", "eth0", endpoint.Deleting, endpoint.Pod{Namespace: "shop", Name: "web"}), // the earlier pod with this name
		at(0x03, "172.30.0.2", "child", "eth0", endpoint.Ready, endpoint.Pod{}),
		at(0x04, "10.88.0.4", "two", "eth0", endpoint.Ready, endpoint.Pod{Namespace: "shop", Name: "db"}),
		at(0x05, "10.88.0.5", "two", "net1", endpoint.Ready, endpoint.Pod{Namespace: "shop", Name: "db"}),
		at(0x06, "10.88.0.6", "late", "eth0", endpoint.Deleting, endpoint.Pod{Namespace: "shop"}),
		at(0x07, "10.88.0.7", "ab01", "eth0", endpoint.Ready, endpoint.Pod{Name: "alone"}), // its name is also the start of a generation
	}
}

// A trace finds its endpoints by all their names.
func TestNamesOfEnds(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		text string
		addr string
		port uint16
		ours bool
		ipv6 bool
		code api.Code
		says string
	}{
		{text: "10.88.0.2", addr: "10.88.0.2", ours: true},
		{text: "10.88.0.2:80", addr: "10.88.0.2", ours: true, port: 80},
		{text: "10.88.0.6", addr: "10.88.0.6", ours: true},
		{text: "198.51.100.1:65535", addr: "198.51.100.1", port: 65535},
		{text: "198.51.100.1", addr: "198.51.100.1"},
		{text: "shop/web", addr: "10.88.0.2", ours: true},
		{text: "shop/web:80", addr: "10.88.0.2", ours: true, port: 80},
		{text: "shop/late", addr: "10.88.0.6", ours: true}, // a pod without a name, so the container ID counts
		{text: "alone", addr: "10.88.0.7", ours: true},
		{text: "child", addr: "172.30.0.2", ours: true},
		{text: "c2", addr: "10.88.0.3", ours: true},
		{text: "mknet/two/net1", addr: "10.88.0.5", ours: true},
		{text: "mknet/two/net1:443", addr: "10.88.0.5", ours: true, port: 443},
		{text: "ab03", addr: "172.30.0.2", ours: true},
		{text: "ab03:40312", addr: "172.30.0.2", ours: true, port: 40312},
		{text: "ab050000000000000000000000000000", addr: "10.88.0.5", ours: true},
		{text: "ab01", addr: "10.88.0.7", ours: true}, // a complete name wins over the start of a generation
		{text: "", code: api.InvalidArgument, says: "must be an address or an endpoint"},
		{text: ":80", code: api.InvalidArgument, says: "must be an address or an endpoint"},
		{text: "FD00:0::2", addr: "fd00::2", ours: true},
		{text: "[fd00::2]:80", addr: "fd00::2", ours: true, port: 80},
		{text: "[fd00::2]", addr: "fd00::2", ours: true},
		{text: "ab03::80", addr: "ab03::80"},
		{text: "shop/web:80", ipv6: true, addr: "fd00::2", ours: true, port: 80},
		{text: "child", ipv6: true, code: api.FailedPrecondition, says: "has no IPv6 address"},
		{text: "10.88.0.2", ipv6: true, code: api.InvalidArgument, says: "both ends must have one family"},
		{text: "::", code: api.InvalidArgument, says: "must be an address"},
		{text: "fe80::1%eth0", code: api.InvalidArgument, says: "must be an address"},
		{text: "::ffff:10.88.0.2", code: api.InvalidArgument, says: "must be an address"},
		{text: "[fd00::2]80", code: api.InvalidArgument, says: "must be an address"},
		{text: "fd00::2:65535", code: api.InvalidArgument, says: "[2001:db8::1]:80"},
		{text: "0.0.0.0", code: api.InvalidArgument, says: "must be an address or an endpoint"},
		{text: "10.88.0.2:0", code: api.InvalidArgument, says: "must be an address or an endpoint"},
		{text: "10.88.0.2:65536", code: api.InvalidArgument, says: "must be an address or an endpoint"},
		{text: "child:http", code: api.InvalidArgument, says: "must be an address or an endpoint"},
		{text: "two", code: api.InvalidArgument, says: "means 2 endpoints, among them mknet/two/eth0 with 10.88.0.4"},
		{text: "shop/db", code: api.InvalidArgument, says: "means 2 endpoints"},
		{text: "ab0", code: api.NotFound, says: "no endpoint"},
		{text: "ab", code: api.NotFound, says: "no endpoint"},
		{text: "unknown", code: api.NotFound, says: "no endpoint"},
		{text: "unknown:80", code: api.NotFound, says: "no endpoint"},
		{text: "web", addr: "10.88.0.2", ours: true},
		{text: "10.88.0.999", code: api.NotFound, says: "no endpoint"},
	} {
		all, f := knownEnds(), api.TraceRequest{From: c.text, IPv6: c.ipv6}.Family()
		all[0].IPv6.Address = netip.MustParseAddr("fd00::2")
		got, err := endOf(c.text, f, all)
		if c.code != "" {
			if api.CodeOf(err) != c.code || !strings.Contains(err.Error(), c.says) {
				t.Errorf("%q: %v, want %s: %s", c.text, err, c.code, c.says)
			}
			continue
		}
		if err != nil || got.addr.String() != c.addr || got.port != c.port || (got.ep != nil) != c.ours || c.ours && got.ep.IP(f).Address != got.addr {
			t.Errorf("%q: %+v, %v; want %s port %d", c.text, got, err, c.addr, c.port)
		}
	}
}
