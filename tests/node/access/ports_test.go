package access

import (
	"fmt"
	"net"
	"testing"
	"time"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// arrivesFrom sends a datagram from a port of ns, and returns the port that the server sees.
func arrivesFrom(t *testing.T, ns *netlab.Namespace, port int, server *net.UDPConn) int {
	t.Helper()
	c := netlab.ListenUDPIn(t, ns, endpoint.FamilyOf(server.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()), port)
	defer c.Close()
	if _, err := c.WriteTo([]byte("?"), server.LocalAddr()); err != nil {
		t.Fatal(err)
	}
	_ = server.SetReadDeadline(time.Now().Add(node.Patience))
	_, from, err := server.ReadFromUDP(make([]byte, 8))
	if err != nil {
		t.Fatalf("from port %d: %v", port, err)
	}
	return from.Port
}

func testSourcePorts(t *testing.T, n *node.Node) {
	pod, other, child := netlab.New(t), netlab.New(t), n.Boot(t, n.Add(t, "child", netlab.New(t), "eth0"), "1").Namespace
	n.AddPod(t, "pod", pod)
	n.AddPod(t, "other", other)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) { sourcePorts(t, f, n, pod, other, child) })
}

func sourcePorts(t *testing.T, f netlab.Family, n *node.Node, pod, other, child *netlab.Namespace) {
	for _, ns := range []*netlab.Namespace{pod, other, child} {
		netlab.MustPing(t, ns, f.Internet)
	}
	server := udpSocket(t, n.Internet, netlab.At(f.Internet, 2049))
	for _, port := range []int{123, 801, 41641} {
		if got := arrivesFrom(t, pod, port, server); got != port {
			t.Errorf("port %d of a pod arrives as %d", port, got)
		}
	}
	if got := arrivesFrom(t, other, 801, server); got > 1023 {
		t.Errorf("port 801 of a second pod arrives as %d", got)
	}
	if got := arrivesFrom(t, child, 802, server); got <= 1023 {
		t.Errorf("port 802 of a child arrives as %d", got)
	}

	n.DoctorSilent(t)

	// A new socket is safe at once, also without mknetd.
	n.Kill(t)
	defer n.Start(t)
	server = udpSocket(t, n.Internet, netlab.At(f.Internet, 2050))
	for port, ns := range map[int]*netlab.Namespace{500: pod, 51820: child} {
		udpSocket(t, nil, netlab.At(f.Host, port))
		if got := arrivesFrom(t, ns, port, server); got == port {
			t.Errorf("an endpoint has got port %d of the host", port)
		}
	}
}

// A flow from a published port leaves by that port, and doctor tells if the port is lost.
func TestPublishedPorts(t *testing.T) {
	n := node.NewDual(t)
	for _, f := range netlab.Families {
		udpSocket(t, nil, f.Say("0.0.0.0:7777")) // podman holds published ports like this
	}
	other := netlab.New(t)
	n.AddPod(t, "other", other)
	for _, backend := range []string{"iptables", "nftables"} {
		ports := map[int]int{7777: 7777, 7778: 7778, 53: 27015}
		var mappings []any
		for inside, outside := range ports {
			mappings = append(mappings, map[string]any{"hostPort": outside, "containerPort": inside, "protocol": "udp"})
		}
		ns := netlab.New(t)
		pod := addChain(t, n, "game", ns, chainLink{"portmap", map[string]any{"backend": backend, "runtimeConfig": map[string]any{"portMappings": mappings}}})
		for _, f := range netlab.Families {
			netlab.Eventually(t, node.Patience, func() error {
				server := udpSocket(t, n.Internet, netlab.At(f.Internet, 0))
				for inside, outside := range ports {
					if got := arrivesFrom(t, ns, inside, server); got != outside {
						return fmt.Errorf("%s, %s: port %d arrives as %d, want %d", backend, f, inside, got, outside)
					}
				}
				return nil
			})
			if arrivesFrom(t, other, 27015, udpSocket(t, n.Internet, netlab.At(f.Internet, 0))) == 27015 {
				t.Errorf("%s, %s: a pod has got the published port of another", backend, f)
			}
		}
		n.DoctorSilent(t)
		if backend == "iptables" {
			netlab.Run(t, "nft", "flush", "ruleset")
		} else {
			n.Kill(t)
			netlab.Run(t, "nft", "flush", "ruleset")
			n.Start(t)
		}
		n.DoctorNames(t, "game has lost its published ports", "/udp and 2 more", "restart the container", "nomad alloc stop")
		if err := n.Del(t, pod.Endpoint); err != nil {
			t.Fatal(err)
		}
		n.AwaitRepair(t)
		n.DoctorSilent(t)
	}
}
