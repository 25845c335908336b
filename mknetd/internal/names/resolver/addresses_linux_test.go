package resolver

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"mknet/tests/lab/edges"
	"mknet/tests/lab/netlab"
)

// privacyIn returns isPrivate for the routes of a namespace. It sends no packet.
func privacyIn(t *testing.T, s Settings, setup string) func(netip.Addr) bool {
	ns := netlab.New(t)
	ns.Run(t, "sh", "-ec", "ip link set lo up\n"+setup)
	var p *privacy
	var err error
	ns.Do(t, func() { p, err = newPrivacy(s) })
	netlab.Must(t, err)
	t.Cleanup(func() { p.netlink.Close() })
	return func(a netip.Addr) bool {
		private, err := p.isPrivate(a)
		netlab.Must(t, err)
		return private
	}
}

// The ranges are those of RFC 6890, RFC 4291 section 2.4 and RFC 8215.
func TestEdgesOfRangesThatNeverOpen(t *testing.T) {
	s := Settings{
		Metadata: []netip.Addr{netip.MustParseAddr("192.0.2.7"), netip.MustParseAddr("64:ff9b::192.0.2.17")},
		NAT64:    prefixes("2001:db8::/96"),
	}
	edges.Check(t, s.neverOpens,
		"0.0.0.0-0.255.255.255", "127.0.0.0-127.255.255.255", "224.0.0.0-239.255.255.255", "255.255.255.255",
		"::-64:ff9b::0.255.255.255", "64:ff9b::255.255.255.255-64:ff9b:0:x", "64:ff9b:2::-ff:x",
		"100::-100:0:0:0:x", "fe80::-febf:x", "ff00::-ffff:x",
		"192.0.2.7", "64:ff9b::192.0.2.7", "2001:db8::192.0.2.7", "64:ff9b::192.0.2.17",
		"2001:db8::127.0.0.0-2001:db8::127.255.255.255")
}

func TestEdgesOfPrivateRanges(t *testing.T) {
	isPrivate := privacyIn(t, Settings{Pools: prefixes("203.0.113.0/25"), Private: prefixes("198.51.100.0/24")}, "")
	ipv4 := []string{
		"10.0.0.0-10.255.255.255", "172.16.0.0-172.31.255.255", "192.168.0.0-192.168.255.255", // RFC 1918
		"100.64.0.0-100.127.255.255",  // RFC 6598
		"169.254.0.0-169.254.255.255", // RFC 3927
		"192.0.0.0-192.0.0.255",       // RFC 6890
		"198.18.0.0-198.19.255.255",   // RFC 2544
		"240.0.0.0-255.255.255.255",   // RFC 1112
		"203.0.113.0-203.0.113.127", "198.51.100.0-198.51.100.255",
	}
	edges.Check(t, isPrivate, ipv4...)
	edges.Check(t, func(a netip.Addr) bool { return isPrivate(netip.MustParseAddr("64:ff9b::" + a.String())) }, ipv4...)
	edges.Check(t, isPrivate,
		"::-1fff:x", "4000::-ffff:x", // RFC 3587
		"2001::-2001:0:x", // RFC 4380
		"2002::-2002:x")   // RFC 3056
}

func TestRoutesThatMakeAnAddressPrivate(t *testing.T) {
	isPrivate := privacyIn(t, Settings{}, `
		ip link add lan type veth peer vpn; ip link add pod type veth peer other
		ip link set vpn arp off; ip link set pod group 0x6d6b0100; ip link set other group 0x6d6a0100
		for link in lan vpn pod other; do ip link set $link up; done
		ip address add 192.0.2.9/24 dev lan; ip address add 2001:db8:0:2::9/128 dev lan nodad
		ip route add 198.51.100.9 dev pod; ip route add 198.51.100.8 dev other
		ip route add 198.51.100.10 via 198.51.100.9
		ip route add blackhole 192.0.2.8; ip route add prohibit 192.0.2.20; ip route add unreachable 192.0.2.22
		ip route add 192.0.2.21 dev pod
		ip route add 2001:db8::/32 via fe80::1 dev lan; ip route add ::/0 dev vpn
		ip route add 3001::/16 dev lan; ip route add 3002::/15 dev lan
		ip route add 3fff:0:1::/48 dev vpn; ip route add 3fff:0:2::/47 dev vpn`)
	edges.Check(t, isPrivate,
		"192.0.2.9", "192.0.2.255", // the host, but no IPv4 neighbour
		"192.0.2.21", "198.51.100.9", // pods
		"2001:db8:0:2::-2001:db8:0:2:x", // the host's subnet, behind a router
		"3001::-3001:x", "3fff:0:1::-3fff:0:1:x")
}

// The range is that of RFC 6666.
func TestEdgesOfTheDiscardPrefix(t *testing.T) {
	edges.Check(t, discardOnly.Contains, "100::-100:0:0:0:x")
}

// Only a missing route makes an address public. After any other error, it could be the host's own.
func TestFailedLookupOfARouteIsAnError(t *testing.T) {
	p := privacy{netlink: new(netlink.Handle)} // opens a socket for each request
	var limit unix.Rlimit
	netlab.Must(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
	netlab.Must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Max: limit.Max}))
	_, err := p.isPrivate(netip.MustParseAddr("192.0.2.1"))
	netlab.Must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &limit))
	if !errors.Is(err, unix.EMFILE) {
		t.Errorf("got %v, want the error of the socket", err)
	}
}
