package hosts

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// If another program has a route into a pool, only that pool gives no addresses. The error
// names a free range. It does not matter whether the route (IPv4 here) or mknetd was first.
func TestForeignRouteIntoAPool(t *testing.T) {
	const chosen = "childPool: 172.30.0.0/16" // the default would skip the route
	n := node.Prepare(t, chosen, node.ChildPool6, `pools: [{name: pods, prefix: 10.91.0.0/24, prefix6: "fd00:91::/64"},
		{name: more, prefix: 10.92.0.0/24, prefix6: "fd00:92::/64", namespaces: [more]}]`)
	n.AddUplink6(t)
	const inChildren, inPods = "172.30.7.0/24", "10.91.0.0/25"
	routes := func(f netlab.Family, verb string) {
		for _, to := range []string{inPods, inChildren} {
			f.Run(t, nil, "ip", "route", verb, to, "via", netlab.InternetAddr)
		}
	}
	routes(netlab.IPv4, "add")
	n.Start(t)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		add := func(name string, config node.Keys) error {
			_, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: name + f.String(), Netns: netlab.New(t).Path(), IfName: "eth0", Config: config})
			return err
		}
		if f == netlab.IPv6 {
			routes(f, "add")
		}
		netlab.Eventually(t, node.Patience, func() error { // mknetd notices routes a moment later
			if _, err := n.CNI(t, node.Call{Verb: "STATUS"}); !strings.Contains(fmt.Sprint(err), f.Say(inChildren)) {
				return fmt.Errorf("STATUS beside the last route: %w", err)
			}
			return nil
		})
		health, err := n.Client(t).Health(t.Context())
		netlab.Must(t, err)
		netlab.Contains(t, fmt.Sprint(health.Causes), f.Say(inPods))
		netlab.Contains(t, fmt.Sprint(add("child", nil)), f.Say(inChildren), f.Pick("10.64.0.0/16", "/64")+" is free")
		netlab.Contains(t, fmt.Sprint(add("pod", node.Keys{"mode": "veth"})), f.Say(inPods), f.Pick("10.64.0.0/24", "/64")+" is free")
		netlab.Contains(t, strings.Join(n.Doctor(t), "\n"),
			"child pool "+f.Pick("172.30.0.0/16", "fd00:30::/64")+" overlaps route "+f.Say(inChildren),
			"pool pods "+f.Pick("10.91.0.0/24", "fd00:91::/64")+" overlaps route "+f.Say(inPods))
		pod := netlab.New(t)
		n.AddCall(t, node.Call{ContainerID: "web" + f.String(), Netns: pod.Path(), IfName: "eth0", Config: node.Keys{"mode": "veth"}, Args: "K8S_POD_NAMESPACE=more;K8S_POD_NAME=web"})
		netlab.MustPing(t, pod, f.Internet)
		routes(f, "del")
		netlab.Eventually(t, node.Patience, func() error { return add("child", nil) })
	})
}

// Pods and children use both hops of a default route.
func TestTwoUplinks(t *testing.T) {
	n := node.Prepare(t, node.DualPodPool, node.ChildPool6)
	n.AddUplink6(t)
	second := netlab.New(t)
	netlab.Veth(t, netlab.End{Link: "up1"}, netlab.End{NS: second, Link: "eth0"})
	var servers []string
	for _, f := range netlab.Families {
		f.Run(t, nil, "ip", "addr", "add", "192.0.2.10/24", "dev", "up1")
		f.Run(t, second, "ip", "addr", "add", "192.0.2.1/24", "dev", "eth0")
		for i := range 8 { // the kernel chooses the hop by the address
			addr := f.Say(fmt.Sprintf("203.0.113.%d", i+1))
			for _, ns := range []*netlab.Namespace{n.Internet, second} {
				f.Run(t, ns, "ip", "addr", "add", addr, "dev", "lo")
			}
			servers = append(servers, addr)
		}
		f.Run(t, nil, "sh", "-ec", "ip route replace default nexthop via "+netlab.InternetAddr+" dev "+netlab.UplinkName+" nexthop via 192.0.2.1 dev up1")
	}
	n.Start(t)
	pod, outer := netlab.New(t), netlab.New(t)
	n.AddPod(t, "c1", pod)
	child := n.Boot(t, n.Add(t, "c2", outer, "eth0"), "boot-1")
	for _, addr := range servers {
		netlab.MustPing(t, pod, addr)
		netlab.MustPing(t, child.Namespace, addr)
	}
	n.DoctorSilent(t)
}

// mknetd has separate mounts, like in a container. It does not see the names of namespaces
// that are made after its start.
func TestPrivateMounts(t *testing.T) {
	n := node.Prepare(t)
	programs := n.Daemon
	wrapper := n.Dir + "/mknetd"
	if err := os.WriteFile(wrapper, []byte("#!/bin/sh\nexec unshare -m --propagation private "+programs+" \"$@\"\n"), 0o700); err != nil {
		t.Fatal(err)
	}
	n.Daemon = wrapper
	n.Start(t)
	n.Daemon = programs
	ep := n.Add(t, "c1", netlab.New(t), "eth0")
	child := n.Boot(t, ep, "boot-1")
	netlab.MustPing(t, child.Namespace, netlab.InternetAddr)
	if err := n.Check(t, ep); err != nil {
		t.Errorf("CHECK: %v", err)
	}
	n.DoctorSilent(t)
}

// card makes an interface of the host that is connected to eth0 of the namespace. It is a
// macvlan, because mknetd takes a veth for the link of a container.
func card(t *testing.T, name string, to *netlab.Namespace) {
	t.Helper()
	netlab.Veth(t, netlab.End{Link: name + "l"}, netlab.End{NS: to, Link: "eth0"})
	netlab.Run(t, "ip", "link", "add", name, "link", name+"l", "type", "macvlan")
	netlab.Run(t, "ip", "link", "set", name, "up")
}

// Pods and children reach a network behind a second interface, which has no default route.
// Its machines have no route back. A bridge without an outer port, such as Docker's, stays
// closed to children.
func TestSecondNetwork(t *testing.T) {
	n := node.NewDual(t, "auditInterval: 0") // mknetd must see each change at once
	pod := netlab.New(t)
	n.AddPod(t, "c1", pod)
	child := n.Boot(t, n.Add(t, "c2", netlab.New(t), "eth0"), "boot-1")

	office, container := netlab.New(t), netlab.New(t)
	card(t, "office0", office)
	netlab.Veth(t, netlab.End{Link: "docker1"}, netlab.End{NS: container, Link: "eth0"})
	netlab.Run(t, "ip", "link", "add", "docker0", "type", "bridge")
	t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", "docker0") })
	netlab.Run(t, "ip", "link", "set", "docker1", "master", "docker0")
	netlab.Run(t, "ip", "link", "set", "docker0", "up")
	t.Cleanup(func() { netlab.Run(t, "sysctl", "net.ipv4.ip_forward=0", "net.ipv6.conf.all.forwarding=0") })

	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		f.Run(t, nil, "ip", "addr", "add", "192.0.2.10/24", "dev", "office0")
		f.Run(t, office, "ip", "addr", "add", "192.0.2.1/24", "dev", "eth0")
		f.Run(t, nil, "ip", "addr", "add", "172.17.0.1/16", "dev", "docker0")
		f.Run(t, container, "ip", "addr", "add", "172.17.0.2/16", "dev", "eth0")
		f.Run(t, container, "ip", "route", "add", "0.0.0.0/0", "via", "172.17.0.1")
		for _, from := range []*netlab.Namespace{pod, child.Namespace} {
			netlab.MustPing(t, from, f.Say("192.0.2.1"))
		}
		if f == netlab.IPv4 { // IPv6 has no such sysctl before Linux 6.17
			netlab.Run(t, "sysctl", "net.ipv4.conf.docker0.forwarding=1")
			netlab.MustPing(t, pod, "172.17.0.2")
		}
		// mknetd does not make the host a router between its other networks.
		f.Run(t, n.Internet, "ip", "route", "add", "192.0.2.0/24", "via", netlab.HostAddr)
		f.Run(t, office, "ip", "route", "add", f.Uplink, "via", "192.0.2.10")
		netlab.MustNotPing(t, n.Internet, f.Say("192.0.2.1"))
		netlab.Run(t, "sysctl", f.Pick("net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1"))
		netlab.MustPing(t, n.Internet, f.Say("192.0.2.1")) // now the administrator wants that
		netlab.MustPing(t, pod, f.Say("172.17.0.2"))
		netlab.MustNotPing(t, child.Namespace, f.Say("172.17.0.2"))
	})
	n.AwaitRepair(t)
	n.DoctorSilent(t)
}

// Tailscale with an exit node has a table with a default route, which comes before the main
// table. A VPN with routes of half the internet is similar. Pods and children use both.
func TestBesideTailscale(t *testing.T) {
	n := node.Prepare(t, node.DualPodPool, node.ChildPool6)
	n.AddUplink6(t)
	far := netlab.New(t)
	card(t, "tailscale0", far)
	for _, f := range netlab.Families {
		f.Run(t, nil, "ip", "addr", "add", "100.101.102.103/32", "dev", "tailscale0")
		for _, a := range []string{"100.64.0.7", "203.0.113.7", "10.20.0.7", "10.91.0.200"} {
			f.Run(t, far, "ip", "addr", "add", a, "dev", "eth0")
		}
		f.Run(t, far, "ip", "route", "add", "100.101.102.103", "dev", "eth0")
		for _, to := range []string{"0.0.0.0/0", "100.64.0.0/10", f.Pick("10.0.0.0/8", "fd00::/16")} {
			f.Run(t, nil, "ip", "route", "add", to, "dev", "tailscale0", "table", "52")
		}
		// The rules and chains of tailscaled 1.80.
		for _, rule := range []string{"5210 fwmark 0x80000/0xff0000 lookup main", "5250 fwmark 0x80000/0xff0000 type unreachable", "5270 lookup 52"} {
			words := append([]string{f.Pick("-4", "-6"), "rule", "add", "pref"}, strings.Fields(rule)...)
			f.Run(t, nil, "ip", words...)
			t.Cleanup(func() { f.Run(t, nil, "ip", words[0], "rule", "del", "pref", words[4]) })
		}
		for _, rule := range []string{
			"-N ts-forward", "-A ts-forward -i tailscale0 -j MARK --set-xmark 0x40000/0xff0000", "-A ts-forward -m mark --mark 0x40000/0xff0000 -j ACCEPT",
			"-A ts-forward -s 100.64.0.0/10 -o tailscale0 -j DROP", "-A ts-forward -o tailscale0 -j ACCEPT", "-I FORWARD -j ts-forward",
			"-N ts-input", "-A ts-input -s 100.101.102.103 -i lo -j ACCEPT", "-A ts-input -s 100.64.0.0/10 ! -i tailscale0 -j DROP", "-I INPUT -j ts-input",
		} {
			f.Run(t, nil, "iptables", strings.Fields(rule)...)
		}
		t.Cleanup(func() {
			for _, rule := range []string{"-D FORWARD -j ts-forward", "-D INPUT -j ts-input", "-F ts-forward", "-F ts-input", "-X ts-forward", "-X ts-input"} {
				f.Run(t, nil, "iptables", strings.Fields(rule)...)
			}
		})
	}
	n.Start(t)
	pod := netlab.New(t)
	n.AddPod(t, "c1", pod)
	child := n.Boot(t, n.Add(t, "c2", netlab.New(t), "eth0"), "boot-1")
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		for _, from := range []*netlab.Namespace{pod, child.Namespace} {
			for _, to := range []string{"100.64.0.7", "10.20.0.7", "203.0.113.7"} {
				netlab.MustPing(t, from, f.Say(to))
			}
		}
		netlab.MustPing(t, nil, f.Say("10.91.0.200")) // in a pool, but not an endpoint's
	})
	n.CheckRecords(t)
	n.DoctorSilent(t)
}

// hostAccess also holds if the host link of a child is renamed.
func TestRenamedLink(t *testing.T) {
	n := node.NewDual(t)
	ep := n.Add(t, "c1", netlab.New(t), "eth0")
	child := n.Boot(t, ep, "boot-1")
	netlab.Run(t, "ip", "link", "set", ep.HostLink, "name", "x0")
	n.DoctorNames(t, "an interface of c1")
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		netlab.MustPing(t, child.Namespace, f.Internet)
		netlab.MustNotConnect(t, child.Namespace, netlab.ServeTCP(t, nil, netlab.At(f.Host, 8080)))
	})
}

// A runtime passes the host's nameserver, which a child cannot reach. The child gets those
// of the configuration.
func TestUnreachableNameserver(t *testing.T) {
	n := node.New(t, "resolver: {nameservers: ["+netlab.InternetAddr+"]}")
	ep := n.AddCall(t, node.Call{ContainerID: "c1", Netns: netlab.New(t).Path(), IfName: "eth0", Config: map[string]any{"dns": map[string]any{"nameservers": []string{"127.0.0.53", "::1"}, "search": []string{"example"}}}})
	if got := ep.DNS; len(got.Nameservers) != 1 || got.Nameservers[0] != netlab.InternetAddr || len(got.Search) != 1 {
		t.Errorf("DNS of the child: %+v", got)
	}
	n.DoctorSilent(t)
}
