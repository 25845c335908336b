package lifecycle

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/mdlayher/ndp"
	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

// plugGuest returns a guest without addresses, whose MAC address mknetd does not know.
func plugGuest(t *testing.T, n *node.Node, kind string, keys node.Keys) (w *node.Workload) {
	if kind == "netdev" {
		guest := node.Vnet(t, "mk-web")
		keys["device"] = "mk-web"
		w = n.AddWorkload(t, kind, kind, keys)
		w.Namespace = guest
	} else {
		w = n.AddWorkload(t, kind, kind, keys)
		w.PlugTAP(t)
	}
	w.Run(t, "ip", "link", "set", "ens1", "address", "52:54:00:00:00:01")
	return w
}

func awaitOutput(t *testing.T, ns *netlab.Namespace, script, want string) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		if out, _ := ns.Try("sh", "-c", script); !strings.Contains(out, want) {
			return fmt.Errorf("%s: want %q in\n%s", script, want, out)
		}
		return nil
	})
}

func TestGuestsConfigureIPv6(t *testing.T) {
	n := node.NewDual(t)
	var all []*node.Workload
	each := func(step string, f func(t *testing.T, w *node.Workload)) {
		for _, w := range all {
			t.Run(step+"/"+w.Endpoint.ContainerID, func(t *testing.T) { f(t, w) })
		}
	}
	for _, kind := range []string{"tap", "clone", "netdev"} {
		dns := node.Keys{"nameservers": []string{netlab.InternetAddr, netlab.InternetAddr6}, "search": []string{"guests.test"}}
		tcp := []node.Keys{{"protocol": "tcp"}}
		w := plugGuest(t, n, kind, node.Keys{"dns": dns, "policy": node.Keys{"egress": tcp, "ingress": tcp}})
		w.Run(t, "sh", "-ec", "ip link set ens1 down; sysctl net.ipv6.conf.ens1.accept_dad=0; ip link set ens1 up")
		all = append(all, w)
	}
	each("advertisement", func(t *testing.T, w *node.Workload) {
		awaitOutput(t, w.Namespace, "ip -6 route show default", "via fe80::1")
		netlab.Contains(t, w.Run(t, "sysctl", "net.ipv6.conf.ens1.mtu"), fmt.Sprint(node.MTUBytes))
		netlab.MustPing(t, w.Namespace, "fe80::1%ens1")
		if _, err := w.TryDial(t, "tcp", netlab.At(netlab.InternetAddr6, 80)); !errors.Is(err, unix.EHOSTUNREACH) {
			t.Errorf("a guest without an address must fail at once: %v", err)
		}
	})
	dir := t.TempDir()
	script := netlab.WriteFile(t, `#!/bin/sh
[ $reason = BOUND6 ] || exit 0
ip address add $new_ip6_address/128 dev ens1 && echo bound $new_ip6_address $new_max_life $new_dhcp6_name_servers $new_dhcp6_domain_search
`)
	config := netlab.WriteFile(t, "request dhcp6.name-servers, dhcp6.domain-search;\n")
	for _, w := range all {
		files := dir + "/" + w.Endpoint.ContainerID
		client, err := process.Start(files+".log", exec.Command("nsenter", "--net="+w.Path(), "dhclient", "-6", "-d", "--no-pid", "-cf", config, "-sf", script, "-lf", files, "ens1"))
		netlab.Must(t, err)
		defer client.Kill()
	}
	each("DHCPv6", func(t *testing.T, w *node.Workload) {
		want := fmt.Sprintf("bound %s 4294967295 %s guests.test", w.Endpoint.GuestView().Address6.Addr(), netlab.InternetAddr6)
		awaitOutput(t, w.Namespace, "cat "+dir+"/"+w.Endpoint.ContainerID+".log", want)
		awaitOutput(t, w.Namespace, "ip -6 address show dev ens1 -tentative", "scope global")
		downloadIn(t, n, w, netlab.IPv6)
	})
	t.Cleanup(func() { // a DEL of portmap would leave its shared chains
		netlab.Run(t, "sh", "-ec", `for x in iptables ip6tables; do
			{ echo '*nat'; $x -t nat -S | sed -n '/CNI-/s/^-A/-D/p'; $x -t nat -S | sed -n 's/^-N CNI-/-X CNI-/p'; echo COMMIT; } | $x-restore -w -n
		done`)
	})
	port := 8000
	each("published port", func(t *testing.T, w *node.Workload) {
		port++
		publish(t, w, port)
		netlab.ServeTCP(t, w.Namespace, "[::]:80")
		netlab.MustConnect(t, n.Internet, netlab.At(netlab.HostAddr6, port))
		netlab.MustConnect(t, nil, netlab.At(netlab.HostAddr6, port))
	})

	n.Kill(t)
	each("without mknetd", func(t *testing.T, w *node.Workload) {
		if route := w.Run(t, "ip", "-6", "route", "show", "default"); strings.Contains(route, "expires") {
			t.Errorf("the route needs mknetd: %s", route)
		}
		w.Run(t, "ip", "neigh", "flush", "dev", "ens1")
		downloadIn(t, n, w, netlab.IPv6)
	})
	n.Start(t)

	const state = "ip -6 route show table all; ip -6 address; sysctl -ar 'ipv6.conf.*mtu'"
	each("own advertisements and many addresses", func(t *testing.T, w *node.Workload) {
		for _, ns := range []*netlab.Namespace{nil, w.Sandbox} { // as a careless owner would
			ns.Run(t, "sysctl", "-w", "net.ipv6.conf.default.accept_ra=2")
		}
		w.Sandbox.Run(t, "sysctl", "-w", "net.ipv6.conf."+w.Endpoint.ChildLink()+".accept_ra=2")
		playRouter(t, w)
		downloadIn(t, n, w, netlab.IPv6) // behind those packets
		for _, ns := range []*netlab.Namespace{nil, w.Sandbox, all[0].Sandbox} {
			if out := ns.Run(t, "sh", "-c", state+"; ip -6 neigh show nud all"); strings.Contains(out, ":bad:") {
				t.Errorf("the guest has changed another namespace:\n%s", out)
			}
		}
		w.Sandbox.Run(t, "sysctl", "-w", "net.ipv6.conf."+w.Endpoint.ChildLink()+".accept_ra=0")
	})
	netlab.Run(t, "sysctl", "-w", "net.ipv6.conf.default.accept_ra=1")
	n.DoctorSilent(t)
}

// publish lets portmap, which learns the addresses from the result of the ADD, publish port 80.
func publish(t *testing.T, w *node.Workload, hostPort int) {
	config, err := json.Marshal(node.Keys{
		"cniVersion": "1.1.0", "name": node.Network, "type": "portmap", "prevResult": w.Call.Config["prevResult"],
		"runtimeConfig": node.Keys{"portMappings": []node.Keys{{"hostPort": hostPort, "containerPort": 80, "protocol": "tcp"}}},
	})
	netlab.Must(t, err)
	portmap := exec.Command(netlab.Program(t, "portmap"))
	portmap.Stdin = bytes.NewReader(config)
	portmap.Env = append(portmap.Environ(), "CNI_COMMAND=ADD", "CNI_CONTAINERID="+w.Call.ContainerID, "CNI_NETNS="+w.Call.Netns, "CNI_IFNAME=eth0", "CNI_PATH=/")
	if out, err := portmap.CombinedOutput(); err != nil {
		t.Fatalf("portmap: %v: %s", err, out)
	}
}

// playRouter sends each kind of neighbour discovery from 20 addresses with the word "bad".
func playRouter(t *testing.T, w *node.Workload) {
	w.Run(t, "sysctl", "-w", "net.ipv6.ip_nonlocal_bind=1", "net.ipv6.conf.ens1.accept_ra=0")
	gateway, mac := netip.MustParseAddr("fe80::1"), &ndp.LinkLayerAddress{Direction: ndp.Source, Addr: net.HardwareAddr{2, 0, 0, 0, 0, 9}}
	prefix := &ndp.PrefixInformation{
		Prefix: netip.MustParseAddr("fd00:bad::"), PrefixLength: 64, OnLink: true, AutonomousAddressConfiguration: true, ValidLifetime: ndp.Infinity, PreferredLifetime: ndp.Infinity,
	}
	var err error
	w.Do(t, func() {
		for i := range 20 {
			from := netip.MustParseAddr(fmt.Sprintf("%s::bad:%d", []string{"fe80", "fd00"}[i%2], i))
			fd, failed := unix.Socket(unix.AF_INET6, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_ICMPV6)
			err = errors.Join(err, failed, unix.BindToDevice(fd, "ens1"), unix.Bind(fd, &unix.SockaddrInet6{Addr: from.As16()}),
				unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_MULTICAST_HOPS, 255), unix.SetsockoptInt(fd, unix.IPPROTO_IPV6, unix.IPV6_UNICAST_HOPS, 255))
			for _, m := range []ndp.Message{
				&ndp.RouterAdvertisement{Options: []ndp.Option{mac, prefix}},
				&ndp.RouterSolicitation{Options: []ndp.Option{mac}},
				&ndp.NeighborSolicitation{TargetAddress: gateway, Options: []ndp.Option{mac}},
				&ndp.NeighborAdvertisement{TargetAddress: from, Override: true},
			} {
				message, failed := ndp.MarshalMessage(m)
				for _, to := range []netip.Addr{gateway, netip.IPv6LinkLocalAllNodes()} {
					err = errors.Join(err, failed, unix.Sendto(fd, message, 0, &unix.SockaddrInet6{Addr: to.As16()}))
				}
			}
			unix.Close(fd)
		}
	})
	netlab.Must(t, err)
}

// A snapshot without IPv6 would keep the address of its first endpoint.
func testCloneNeedsAddress6ForIPv6(t *testing.T, n *node.Node) {
	w := n.BootWorkload(t, "clone", "old", node.Keys{"guest": node.Snapshot})
	if w.Endpoint.DualStack() {
		t.Errorf("the clone has %s", w.Endpoint.IPv6.Address)
	}
	download(t, n, w)
}
