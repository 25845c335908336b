package access

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// refusedAtOnce fails unless the first SYN gets its refusal. The second comes after a second.
func refusedAtOnce(t *testing.T, ns *netlab.Namespace, addr string) {
	t.Helper()
	retransmitted := func() string {
		out, err := ns.Try("sh", "-c", "awk '/^Tcp: [0-9]/ { print $13 }' /proc/thread-self/net/snmp")
		netlab.Must(t, err)
		return out
	}
	before := retransmitted()
	var err error
	ns.Do(t, func() { _, err = net.DialTimeout("tcp6", addr, 10*time.Second) })
	if again := retransmitted() != before; !errors.Is(err, syscall.ECONNREFUSED) || again {
		t.Errorf("connect to %s: got %v (second SYN: %t), want a refusal of the first SYN", addr, err, again)
	}
}

func TestHostWithIPv6(t *testing.T) {
	suite.Slow(t)
	const metadata, metadata6, metadata64 = "203.0.113.80", "2001:db8:80::80", "64:ff9b::cb00:7150" // stand-ins
	n := node.NewDual(t, "metadataAddresses: ["+metadata+", '"+metadata6+"']")
	n.Internet.Run(t, "sh", "-ec", "for a in "+metadata6+" "+metadata64+" fd00:77::1/64; do ip addr add $a dev inet0 nodad; done; ip route add fd00:91::/64 via "+netlab.HostAddr6)
	pod := netlab.New(t)
	web := addChain(t, n, "web", pod, chainLink{"portmap", map[string]any{"runtimeConfig": map[string]any{
		"portMappings": []any{map[string]any{"hostPort": 8080, "containerPort": 80, "protocol": "tcp"}},
	}}})
	strict := netlab.New(t)
	n.AddPod(t, "strict", strict, map[string]any{"hostAccess": "deny"})
	n.ApplyPolicy(t, node.Document("SecurityGroup", "g", "{egress: [{protocol: tcp, ports: [{port: 80}]}, {protocol: udp, ports: [{port: 443}]}]}")+
		node.Document("Attachment", "g", "{securityGroupRefs: [{name: g}], endpoints: [{name: strict}]}"))
	netlab.ServeTCP(t, n.Internet, "[::]:80")
	netlab.ServeTCP(t, n.Internet, "[::]:81")
	inPod, server := netlab.ServeTCP(t, pod, netlab.At(web.IPv6.Address.String(), 80)), netlab.At(netlab.InternetAddr6, 80)

	t.Run("policy and host", func(t *testing.T) {
		netlab.MustConnect(t, strict, server)
		netlab.MustNotConnect(t, strict, netlab.At(netlab.InternetAddr6, 81))
		netlab.MustNotConnect(t, strict, netlab.ServeTCP(t, nil, netlab.At(netlab.HostAddr6, 80)))
	})
	t.Run("published port", func(t *testing.T) {
		for _, from := range []*netlab.Namespace{n.Internet, nil, pod} {
			netlab.MustConnect(t, from, netlab.At(netlab.HostAddr6, 8080))
		}
		refusedAtOnce(t, nil, "[::1]:8080")
		netlab.MustNotConnect(t, n.Internet, inPod)
	})
	t.Run("metadata", func(t *testing.T) {
		for _, addr := range []string{metadata6, metadata64} {
			netlab.MustConnect(t, pod, netlab.At(addr, 80))
			refusedAtOnce(t, strict, netlab.At(addr, 80))
		}
	})
	t.Run("NAT takes the source that fits", func(t *testing.T) {
		netlab.Run(t, "ip", "addr", "add", "fd00:77::10/64", "dev", netlab.UplinkName, "nodad")
		for to, want := range map[string]string{"fd00:77::1": "fd00:77::10", netlab.InternetAddr6: netlab.HostAddr6} {
			netlab.MustPing(t, pod, to)
			netlab.Contains(t, netlab.Run(t, "conntrack", "-L", "-f", "ipv6", "-p", "icmpv6", "-d", to), "dst="+want+" ")
		}
	})
	t.Run("no uplink", func(t *testing.T) {
		netlab.Run(t, "ip", "-6", "route", "del", "default")
		n.DoctorNames(t, "no IPv6 uplink")
		for range 10 { // more than the kernel's limit for errors
			refusedAtOnce(t, pod, netlab.At(metadata6, 80))
			refusedAtOnce(t, strict, "[2001:db8:99::1]:80")
		}
		for _, from := range []*netlab.Namespace{pod, strict} {
			wantError(t, dial(t, from, "udp", "[2001:db8:99::1]:443"), syscall.ECONNREFUSED)
		}
		netlab.Run(t, "ip", "-6", "route", "add", "default", "via", netlab.InternetAddr6)
		netlab.MustConnect(t, pod, netlab.At(metadata6, 80))
	})
	t.Run("a bridge of the host goes on", func(t *testing.T) {
		netlab.Run(t, "sh", "-ec", "ip link add br0 up type bridge nf_call_ip6tables 1")
		defer netlab.Run(t, "ip", "link", "del", "br0")
		one, two := netlab.New(t), netlab.New(t)
		for i, ns := range []*netlab.Namespace{one, two} {
			port := fmt.Sprint("port", i)
			netlab.Veth(t, netlab.End{Link: port}, netlab.End{NS: ns, Link: "eth0", Addr: fmt.Sprintf("fd00:78::%d/64", i+1)})
			netlab.Run(t, "ip", "link", "set", port, "master", "br0")
		}
		// A router behind the bridge makes it an egress, from which mknetd forwards only to endpoints.
		netlab.Run(t, "sh", "-ec", "ip addr add fd00:78::10/64 dev br0 nodad; ip route add fd00:79::/64 via fd00:78::1")
		netlab.MustPing(t, pod, "fd00:78::1")
		netlab.MustConnect(t, one, netlab.ServeTCP(t, two, "[fd00:78::2]:80"))
		one.AddRoute(t, netlab.Route{To: "::/0", Via: "fd00:78::10"})
		n.Internet.AddRoute(t, netlab.Route{To: "fd00:78::/64", Via: netlab.HostAddr6})
		netlab.MustNotConnect(t, one, server)
	})
	netlab.Must(t, n.Del(t, web.Endpoint))
	node.PurgeReference(t)
	t.Run("flush and purge", func(t *testing.T) {
		n.Kill(t)
		netlab.Run(t, "nft", "flush", "ruleset")
		netlab.MustNotConnect(t, strict, netlab.At(netlab.InternetAddr6, 81))
		n.Start(t)
		n.AwaitRepair(t)
		netlab.MustConnect(t, strict, server)
		n.Stop(t)
		netlab.Run(t, n.Daemon, "purge", "--config", n.Config, "--yes")
		left := netlab.Run(t, "sh", "-c", "nft list ruleset; cd /proc/sys/net/ipv6/conf; grep -s '[12]' all/forwarding up0/*forwarding; true")
		if strings.Contains(strings.ToLower(left), "mknet") || strings.Contains(left, "forwarding:") {
			t.Errorf("purge has left:\n%s", left)
		}
	})
}

// IPv6 leaves by another link than IPv4, as with a tunnel, and the router there knows the prefixes.
func TestRoutedPrefixOnItsOwnEgress(t *testing.T) {
	suite.Slow(t)
	const host, router, friend, far = "2001:db8:52::10", "2001:db8:52::1", "2001:db8:52::7", "2001:db8:99::1"
	n, internet := node.Prepare(t, node.ChildPool6, node.DualPodPool, "routedFrom: ['"+friend+"/128']", "auditInterval: 10h"), netlab.New(t)
	n.Start(t)
	var all []*node.Workload
	for _, kind := range []string{"veth", "multikernel", "clone"} {
		all = append(all, n.BootWorkload(t, kind, kind, nil))
	}
	netlab.Veth(t, netlab.End{Link: "up6", Addr: host + "/64"}, netlab.End{NS: internet, Link: "eth0", Addr: router + "/64"})
	internet.Run(t, "sh", "-ec", "ip addr add "+far+" dev lo nodad; ip addr add "+friend+" dev eth0 nodad preferred_lft 0; ip route add fd00::/16 via "+host)
	netlab.Run(t, "ip", "route", "add", "::/0", "via", router)
	server := udpSocket(t, internet, netlab.At(far, 7000))
	wantSource := func(w *node.Workload, want string) {
		t.Helper()
		netlab.MustPing(t, w.Namespace, far)
		if got := (udpFlow{udpSocket(t, w.Namespace, "[::]:0"), server}).arrives(t, 1).IP.String(); got != want {
			t.Errorf("%s arrives from %s, want %s", w.Endpoint.ContainerID, got, want)
		}
		netlab.MustPing(t, w.Namespace, netlab.InternetAddr)
	}
	for _, w := range all {
		wantSource(w, host)
	}
	n.AwaitRepair(t)
	n.DoctorSilent(t)

	n.Stop(t)
	netlab.Run(t, "sed", "-i", "$a masquerade6: false", n.Config)
	n.Start(t)
	netlab.Run(t, "conntrack", "-F") // of the pings with NAT
	for _, w := range all {
		wantSource(w, w.AddrIn(netlab.IPv6))
		if got := (udpFlow{netlab.ListenUDP(t, w.Namespace, 0), internetServer(t, n, netlab.IPv4)}).arrives(t, 1).IP.String(); got != netlab.HostAddr {
			t.Errorf("in IPv4, %s arrives from %s", w.Endpoint.ContainerID, got)
		}
	}
	n.DoctorSilent(t)
	netlab.MustPing(t, internet, all[0].AddrIn(netlab.IPv6), "-I", friend)
	netlab.MustNotPing(t, internet, all[0].AddrIn(netlab.IPv6), "-I", router)
	for _, child := range all[1:] {
		netlab.MustNotPing(t, internet, child.AddrIn(netlab.IPv6), "-I", friend)
	}
}
