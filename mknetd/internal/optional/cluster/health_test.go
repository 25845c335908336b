package cluster

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// awaitReadiness waits until the readiness probe prints this.
func awaitReadiness(t *testing.T, n *node.Node, want string) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		out, err := netlab.Try(n.Daemon, "ready", "--config", n.Config)
		if (err == nil) != (want == "ready") || !strings.Contains(fmt.Sprint(out, err), want) {
			return fmt.Errorf("mknetd ready: want %q, got %s", want, fmt.Sprint(out, err))
		}
		return nil
	})
}

func TestDoctorSendsPacketsToOtherNodes(t *testing.T) {
	s, n, _ := startDualNode(t)
	awaitReadiness(t, n, "ready")
	n.DoctorSilent(t)
	n.Internet.Run(t, "ip6tables", "-A", "INPUT", "-j", "DROP")
	n.DoctorNames(t, "between here and there", "IPv6 packets of pods are lost")
	n.Internet.Run(t, "ip6tables", "-F", "INPUT")
	n.Internet.Run(t, "iptables", "-A", "INPUT", "-p", "udp", "-j", "DROP")
	n.DoctorNames(t, "between here and there", "UDP port 4789 is probably closed")
	n.Internet.Run(t, "iptables", "-R", "INPUT", "1", "-m", "length", "--length", "1400", "-j", "DROP")
	n.DoctorNames(t, "between here and there", "1350 bytes are lost")
	n.Internet.Run(t, "iptables", "-F", "INPUT")
	s.tell("ADDED", "nodes", nodeObject("off", machineWith("198.51.100.99", "10.244.9.0/24")))
	n.DoctorNames(t, "between here and off (198.51.100.99), no packet")
	awaitReadiness(t, n, "ready") // a dead peer must not stop a rollout

	s.tell("MODIFIED", "nodes", nodeObject("here", movedTo(here)))
	awaitReadiness(t, n, "needs an InternalIP or ExternalIP")
}

// The node gets a small part of a peer's earlier range, and its pods fill it.
func TestNewRangeFillsUpWithoutEviction(t *testing.T) {
	s, n, add := startNode(t)
	add("of-the-old-range", "")
	n.Stop(t)
	self := machineWith(netlab.HostAddr, "10.244.2.8/29", "fd00::/64")
	other := movedTo(here, netlab.InternetAddr)
	s.tell("MODIFIED", "nodes", nodeObject("there", other))
	s.tell("MODIFIED", "nodes", nodeObject("here", self))
	_ = n.TryStart(t) // it ends when it sees the new range
	n.WaitDead(t)
	n.Start(t)
	awaitReadiness(t, n, "ready")
	if patch := <-s.patches; !strings.Contains(patch, "IPv4 only") {
		t.Errorf("the condition has no warning: %s", patch)
	}
	if way := netlab.Run(t, "ip", "route", "get", "10.244.1.77"); !strings.Contains(way, tunnel.Device+" src 10.244.2.8 ") {
		t.Errorf("the way to the other node: %s", way)
	}
	if way, err := netlab.Try("ip", "route", "get", "10.244.2.12"); err == nil {
		t.Errorf("an unused address has a route: %s", way)
	}

	for i := range 5 {
		add(fmt.Sprint("pod", i), "")
	}
	if _, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: "more", Netns: netlab.New(t).Path(), IfName: "eth0"}); err == nil {
		t.Fatal("the range is not full")
	}
	awaitReadiness(t, n, "ready")
	status := func() error { _, err := n.CNI(t, node.Call{Verb: "STATUS"}); return err }
	if err := status(); err != nil {
		t.Errorf("STATUS with a full range: %v", err)
	}
	n.Kill(t)
	if err := status(); err != nil {
		t.Errorf("STATUS without mknetd: %v", err)
	}
	netlab.Run(t, n.Daemon, "purge", "--config", n.Config, "--yes")
	if status() == nil {
		t.Error("STATUS succeeds without mknetd on a host that is no node")
	}
}

// Both values are valid, so each mknetd of a rollout would get ready.
func TestAnotherStateDirOrNameSparesThePods(t *testing.T) {
	_, n, add := startNode(t)
	_, pod := add("web", "")
	server := netlab.ServeTCP(t, n.Internet, podThere+":80")
	n.Stop(t)
	for _, flag := range []string{"--state-dir=" + n.Dir + "/typo", "--kubernetes-node=there"} {
		out, err := netlab.Try("timeout", "30", n.Daemon, "serve", "--config", n.Config, flag)
		if !strings.Contains(fmt.Sprint(out, err), "would lose their network") {
			t.Errorf("mknetd serve %s: %s", flag, fmt.Sprint(out, err))
		}
		netlab.MustConnect(t, pod, server)
	}
	n.Start(t)
	awaitReadiness(t, n, "ready")
	netlab.MustConnect(t, pod, server)
}

func TestPodsFollowTheTunnelsMTU(t *testing.T) {
	s, n, add := startNode(t)
	netlab.Veth(t, netlab.End{Link: "nodes0", Addr: "192.0.2.1/24", MTUBytes: 1300}, netlab.End{NS: n.Internet, Link: "nodes0", Addr: "192.0.2.2/24"})
	object := nodeObject("here", here)
	object.Status.Addresses[2].Type = corev1.NodeExternalIP
	s.tell("MODIFIED", "nodes", object)
	for _, nicBytes := range []int{1300, 1200, 9000} {
		netlab.Run(t, "ip", "link", "set", "nodes0", "mtu", fmt.Sprint(nicBytes))
		eventually(t, "the tunnel follows its NIC", func() bool {
			link, _ := netlab.Try("ip", "link", "show", tunnel.Device)
			return strings.Contains(link, fmt.Sprint("mtu ", nicBytes-tunnel.HeaderBytes))
		})
		pod, _ := add(fmt.Sprint("pod", nicBytes), "")
		if want := min(nicBytes-tunnel.HeaderBytes, node.MTUBytes); pod.MTUBytes != want {
			t.Errorf("a NIC with %d gives a pod %d, want %d", nicBytes, pod.MTUBytes, want)
		}
	}
}

// The key ipv6 counts only for new pods, in both directions.
func TestKeyIPv6SparesRunningPods(t *testing.T) {
	_, n, add := startNode(t)
	edit := func(script string) {
		n.Stop(t)
		netlab.Run(t, "sed", "-i", script, n.Config)
		n.Start(t)
		awaitReadiness(t, n, "ready")
	}
	first, before := add("before", "")
	if rules := netlab.Run(t, "nft", "list", "tables"); first.DualStack() || strings.Contains(rules, "ip6") {
		t.Errorf("without the key a pod has %s, and the host:\n%s", first.Addresses(), rules)
	}
	edit("s/{node: here/{ipv6: true, node: here/")
	_, dual := add("dual", "")
	netlab.MustPing(t, dual, podThere6)
	edit("s/ipv6: true/ipv6: false/")
	netlab.MustPing(t, dual, podThere6)
	netlab.MustPing(t, before, podThere)
	if last, _ := add("after", ""); last.DualStack() || n.Endpoint(t, first.Generation).DualStack() {
		t.Error("a pod has got an IPv6 address without the key")
	}
}
