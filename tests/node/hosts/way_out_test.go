package hosts

import (
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	dns "golang.org/x/net/dns/dnsmessage"
	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
	"mknet/tests/lab/suite"
	"mknet/tests/node/docs"
)

// joinByTUN returns the far end of a VPN whose device is vpn0. It has the same sites as the internet.
func joinByTUN(t *testing.T) *netlab.Namespace {
	far := netlab.New(t)
	var ends [2]*os.File
	for i, ns := range []*netlab.Namespace{nil, far} {
		var err error
		ends[i], err = ns.OpenQueue("vpn0", unix.IFF_TUN|unix.IFF_NO_PI)
		netlab.Must(t, err)
		t.Cleanup(func() { ends[i].Close() })
	}
	for i, from := range ends {
		packet := make([]byte, 1<<16)
		netlab.Serve(t, from, func(fd int) error {
			size, err := unix.Read(fd, packet)
			if err == nil {
				_, _ = ends[1-i].Write(packet[:size]) // fails while the VPN is down
			}
			return err
		})
	}
	far.Run(t, "sh", "-ec", `ip link set lo up; ip link set vpn0 up; ip route add default dev vpn0; ip -6 route add default dev vpn0
		for a; do ip address add $a dev lo; done`, "", "192.0.2.53", wayOutSite(netlab.IPv4), wayOutSite(netlab.IPv6))
	return far
}

func wayOutSite(f netlab.Family) string { return f.Pick("203.0.113.7", netlab.SiteAddr6) }

func TestWayOutRecipes(t *testing.T) {
	suite.Slow(t)
	const startVPN = `ip link set vpn0 up mtu 1280
		ip address replace 100.100.1.2 dev vpn0
		ip address replace fd00:100::2 dev vpn0 nodad
	`
	page := docs.Excerpt(t, "../../../docs/reference/host.md", "## A fixed address or a VPN")
	n := node.Prepare(t, docs.Blocks(t, page, "", "yaml"))
	t.Setenv("UPLINK", netlab.UplinkName)
	n.AddUplink6(t)
	n.Internet.Run(t, "ip", "address", "add", wayOutSite(netlab.IPv4), "dev", "lo")
	n.Internet.Run(t, "nft", `table inet seen { chain in { type filter hook prerouting priority 0; meta l4proto { tcp, udp } th dport { 53, 81 } counter; }; }`)
	vpn := joinByTUN(t)
	netlab.ServeDNS(t, vpn, "192.0.2.53:53", netlab.DNSZone(60, func(string) []string { return []string{wayOutSite(netlab.IPv4)} }))
	t.Cleanup(func() {
		netlab.Shell(t, `for f in -4 -6; do ip $f rule flush table 68; ip $f route flush table 68; done; ip rule del pref 199`)
	})
	netlab.Shell(t, startVPN+docs.Blocks(t, page, "", "sh"))
	n.Start(t)
	n.StartNames(t)
	boot := func(kind, name, pool string) *node.Workload {
		return n.BootWorkload(t, kind, name, node.Keys{"pool": pool})
	}
	plain, fixed, hidden, named := boot("veth", "plain", "pods"), boot("veth", "fixed", "partner"), boot("veth", "hidden", "private"), boot("veth", "named", "private")
	n.Confine(t, "named", "{egress: [{to: [{domain: example.org}]}]}")
	outside, inside := sites.Listen(t, n.Internet, 80), sites.Listen(t, vpn, 81)
	seenAs := func(w *node.Workload, f netlab.Family, at net.Listener, want string) {
		t.Helper()
		client, server := sites.Connect(t, w, wayOutSite(f), at)
		sites.Carry(t, client, server, make([]byte, 8000))
		sites.Carry(t, server, client, make([]byte, 8000))
		if got := netip.MustParseAddrPort(server.RemoteAddr().String()).Addr(); got.String() != want {
			t.Errorf("%s is seen as %s, want %s", w.Endpoint.ContainerID, got, want)
		}
	}
	seenAs(plain, netlab.IPv4, outside, netlab.HostAddr)
	seenAs(fixed, netlab.IPv4, outside, "198.51.100.77")
	netlab.MustPing(t, fixed.Namespace, wayOutSite(netlab.IPv4))
	receiver := netlab.ListenUDP(t, n.Internet, 82)
	_, err := netlab.ListenUDP(t, fixed.Namespace, 5353).WriteToUDPAddrPort([]byte("x"), netip.MustParseAddrPort(netlab.InternetAddr+":82"))
	netlab.Must(t, err)
	if _, from, err := receiver.ReadFromUDP(make([]byte, 1)); err != nil || from.Port == 5353 {
		t.Errorf("the endpoint has chosen the port of %s: %v", from, err)
	}

	connected := func() {
		t.Helper()
		node.WantRCode(t, hidden.Dial(t, "udp", "192.0.2.53:53"), "example.org", dns.RCodeSuccess)
		sites.Resolve(t, named, "example.org")
		seenAs(named, netlab.IPv4, inside, "100.100.1.2")
		seenAs(hidden, netlab.IPv4, inside, "100.100.1.2")
		seenAs(hidden, netlab.IPv6, inside, "fd00:100::2")
	}
	leaksNothing := func(when string) {
		t.Helper()
		for _, f := range []netlab.Family{netlab.IPv4, netlab.IPv6} {
			for _, size := range []int{1, 4000} {
				_, _ = hidden.Dial(t, "udp", netlab.At(wayOutSite(f), 81)).Write(make([]byte, size))
			}
		}
		netlab.Flush(t)
		if seen := n.Internet.Run(t, "nft", "list table inet seen"); !strings.Contains(seen, "packets 0 ") {
			t.Fatalf("%s, the uplink has packets of the VPN's pool:\n%s", when, seen)
		}
	}
	connected()
	netlab.MustPing(t, hidden.Namespace, plain.Addr())
	netlab.Run(t, "nft", "table ip published { chain in { type nat hook prerouting priority dstnat; tcp dport 8080 dnat to "+hidden.Addr()+"; }; }")
	netlab.ServeTCP(t, hidden.Namespace, netlab.At(hidden.Addr(), 8080))
	netlab.MustConnect(t, n.Internet, netlab.At(netlab.HostAddr, 8080))
	leaksNothing("with the VPN")

	netlab.Run(t, "ip", "link", "set", "vpn0", "down")
	node.WantRCode(t, named.Dial(t, "udp", node.DNSServer), "example.org", dns.RCodeServerFailure)
	leaksNothing("without the VPN")
	netlab.Run(t, "nft", "flush ruleset")
	leaksNothing("after a flush")
	n.AwaitRepair(t)
	leaksNothing("after the repair")
	netlab.Shell(t, startVPN+docs.Blocks(t, docs.Excerpt(t, page, "### Connect the VPN"), "", "sh"))
	connected()
}
