package hosts

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
	"mknet/tests/node/docs"
)

// wantReset tells mknet's reset from the kernel's errors, which are all "unreachable".
func wantReset(t *testing.T, from *netlab.Namespace, addr string) {
	t.Helper()
	err := from.Enter(func() error {
		c, err := net.DialTimeout("tcp", addr, node.Patience)
		if err == nil {
			c.Close()
		}
		return err
	})
	if !errors.Is(err, syscall.ECONNREFUSED) {
		t.Fatalf("connect to %s: %v, want a reset", addr, err)
	}
}

func TestKeyEgressBindsOnlyChildren(t *testing.T) {
	n := node.NewDual(t, "egress: lan0")
	pod := netlab.New(t)
	n.AddPod(t, "web", pod)
	online := func(t *testing.T, f netlab.Family) { netlab.MustPing(t, pod, f.Internet) }
	netlab.EachFamily(t, online) // lan0 is still missing

	lan := netlab.New(t)
	netlab.Veth(t, netlab.End{Link: "lan0", Addr: "192.0.2.1/24", MTUBytes: node.MTUBytes}, netlab.End{NS: lan, Link: "eth0", Addr: "192.0.2.2/24", MTUBytes: node.MTUBytes})
	n.AwaitEgress(t, "lan0")
	guest := n.BootWorkload(t, "tap", "vm", nil)
	netlab.MustPing(t, guest.Namespace, "192.0.2.2")
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		online(t, f)
		netlab.MustNotPing(t, guest.Namespace, f.Internet)
	})
	lan.Run(t, "ip", "route", "add", "default", "via", "192.0.2.1")
	n.Internet.Run(t, "ip", "route", "add", "192.0.2.0/24", "via", netlab.HostAddr)
	netlab.MustNotPing(t, n.Internet, "192.0.2.2") // the host is no router
}

// The audit is too slow to help here.
func TestSysctlsAreWrittenAgain(t *testing.T) {
	n := node.NewDual(t, "auditInterval: 1h")
	all := []*node.Workload{n.BootWorkload(t, "tap", "vm", nil)}
	for i := range 4 {
		all = append(all, n.BootWorkload(t, "veth", fmt.Sprint("pod", i), nil))
	}
	single := n.AddCall(t, staticPod(t, "10.46.0.5/24"))
	for _, values := range []string{"net.ipv6.conf.all.forwarding=0", "net.ipv6.conf.all.disable_ipv6=0", "net.ipv4.ip_forward=1 net.ipv4.ip_forward=0"} {
		netlab.Shell(t, "sysctl -w "+values)
		n.DoctorExplains(t, all[0].Namespace, "forward")
		n.AwaitRepair(t)
		for _, w := range all {
			netlab.MustPing(t, w.Namespace, netlab.InternetAddr)
			netlab.MustPing(t, w.Namespace, netlab.InternetAddr6)
		}
		if got := netlab.Run(t, "ip", "-6", "addr", "show", "dev", single.HostLink); got != "" {
			t.Errorf("after %s, a link without IPv6 has %s", values, got)
		}
	}
}

func staticPod(t *testing.T, address string) node.Call {
	return node.Call{
		Verb: "ADD", ContainerID: "static", Netns: netlab.New(t).Path(), IfName: "eth0", Env: []string{"CNI_PATH=" + filepath.Dir(netlab.Program(t, "static"))},
		Config: node.Keys{"mode": "veth", "ipam": node.Keys{"type": "static", "addresses": []node.Keys{{"address": address}}}},
	}
}

func TestPodsHideNoMachine(t *testing.T) {
	n := node.Prepare(t, node.PodPool)
	netlab.Shell(t, "for part in 2/31 4/30 8/29 16/28 32/27 64/26; do ip route add 10.91.0.$part via $0; done", netlab.InternetAddr)
	n.Start(t)
	if got := n.AddPod(t, "web", netlab.New(t)).Address; !netip.MustParsePrefix("10.91.0.128/25").Contains(got) {
		t.Errorf("the pod has %s, which is behind a route of the host", got)
	}
	_, err := n.CNI(t, staticPod(t, "198.51.100.77/24"))
	netlab.Contains(t, fmt.Sprint(err), netlab.InternetAddr+" is the host's router")
}

func TestHostWithOneFamily(t *testing.T) {
	n := node.NewDual(t)
	pod := netlab.New(t)
	ep := n.AddPod(t, "web", pod)
	netlab.Shell(t, "ip -4 addr flush dev up0")
	wantReset(t, pod, netlab.At(netlab.InternetAddr, 80)) // before mknetd has seen the change
	n.AwaitRepair(t)
	guest := n.BootWorkload(t, "multikernel", "child", nil)
	for _, ns := range []*netlab.Namespace{pod, guest.Namespace} {
		for range 20 { // more than the kernel's burst of errors
			wantReset(t, ns, netlab.At(netlab.InternetAddr, 80))
		}
		netlab.MustPing(t, ns, netlab.InternetAddr6)
	}
	netlab.MustConnect(t, pod, netlab.ServeTCP(t, nil, netlab.At(ep.Gateway.String(), 80)))
	if found := n.Doctor(t, "ipv4", "ipv6"); len(found) > 0 {
		t.Errorf("all endpoints are online, but doctor finds %q", found)
	}
	n.AddCall(t, staticPod(t, "10.46.0.5/24"))
	n.DoctorNames(t, "no IPv4 default route", "static", "prefix6")

	netlab.Shell(t, "ip addr add $0/24 dev up0", netlab.HostAddr) // the LAN needs no default route
	netlab.MustConnect(t, pod, netlab.ServeTCP(t, n.Internet, netlab.At(netlab.InternetAddr, 80)))
	netlab.Shell(t, "ip route add default via $0; ip -6 route replace default via fe80::1 dev up0; ip -6 addr flush dev up0 scope global", netlab.InternetAddr)
	n.DoctorNames(t, "no address for NAT")
}

func TestDoctorNamesAPodThatCannotReachAnIPv6Proxy(t *testing.T) {
	n := node.NewDual(t, "proxy: ['["+netlab.InternetAddr6+"]:3128']")
	n.AddCall(t, staticPod(t, "10.46.0.5/24"))
	netlab.Shell(t, "ip -4 addr flush dev up0")
	n.DoctorNames(t, "no IPv4 default route", "static", "prefix6")
}

func TestPublishedPortAtLinkLocalAddress(t *testing.T) {
	n := node.NewDual(t)
	ep := n.AddPod(t, "web", netlab.New(t))
	netlab.Shell(t, `ip addr add fe80::10/64 dev up0 nodad; ip -n $1 addr add fe80::1/64 dev inet0 nodad; nft add table ip6 ports
		for hook in prerouting output; do
			nft "add chain ip6 ports $hook { type nat hook $hook priority -100; tcp dport 8080 dnat to [$0]:80; }"
		done`, ep.IPv6.Address.String(), n.Internet.Name)
	defer netlab.Run(t, "nft", "delete table ip6 ports")
	wantReset(t, n.Internet, "[fe80::10%inet0]:8080")
	wantReset(t, nil, "[fe80::10%up0]:8080")

	// A reset to this neighbour would leave by up0.
	lan := netlab.New(t)
	netlab.Veth(t, netlab.End{Link: "lan0", Addr: "fe80::20/64"}, netlab.End{NS: lan, Link: "lan1", Addr: "fe80::21/64"})
	netlab.Shell(t, "ip route add 2001:db8:7::/64 via fe80::21 dev lan0")
	err := lan.Enter(func() error { _, err := net.DialTimeout("tcp", "[fe80::20%lan1]:8080", node.Patience); return err })
	if !errors.Is(err, syscall.EHOSTUNREACH) {
		t.Errorf("on a second link: %v, want the kernel's error", err)
	}
}

func TestPrefixRecipes(t *testing.T) {
	suite.Slow(t)
	page := docs.Excerpt(t, "../../../docs/reference/host.md", "## IPv6 without NAT")
	n := node.Prepare(t, docs.Blocks(t, page, "", "yaml"))
	t.Setenv("UPLINK", netlab.UplinkName)
	netlab.Shell(t, `ip addr add fe80::10/64 dev up0 nodad; ip addr add 2001:db8:1::2/64 dev up0 nodad; ip -6 route add default via fe80::1 dev up0
		ip -n $0 addr add fe80::1/64 dev inet0 nodad; ip -n $0 addr add $1 dev lo; ip -n $0 route add 2001:db8:1::/64 dev inet0`, n.Internet.Name, netlab.SiteAddr6)
	n.Start(t)
	all := []*node.Workload{n.BootWorkload(t, "veth", "web", nil), n.BootWorkload(t, "tap", "vm", nil)}
	online := func() {
		t.Helper()
		for _, w := range all {
			netlab.MustPing(t, w.Namespace, netlab.SiteAddr6)
		}
		n.AwaitRepair(t)
		n.DoctorSilent(t)
	}
	n.DoctorNames(t, "NDP proxy", "and 1 more")
	defer netlab.Run(t, "sysctl", "net.ipv6.conf.all.proxy_ndp=0")
	netlab.Shell(t, docs.Blocks(t, page, "", "sh"))
	online()

	// The routed /64, with the route of a DHCPv6 client.
	netlab.Shell(t, `sysctl net.ipv6.conf.all.proxy_ndp=0 net.ipv6.conf.up0.forwarding=0
		ip addr del 2001:db8:1::2/64 dev up0; ip addr add 2001:db8:1::2/128 dev up0 nodad; ip route add unreachable 2001:db8:1::/64
		ip -n $0 route replace 2001:db8:1::/64 via fe80::10 dev inet0`, n.Internet.Name)
	defer netlab.Run(t, "ip", "route", "del", "unreachable", "2001:db8:1::/64")
	all = append(all, n.BootWorkload(t, "veth", "late", nil))
	online()
}
