package cli

import (
	"context"
	"os/exec"
	"strings"
	"sync"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

const tracePools = "pools: [{name: pods, prefix: 10.90.0.0/24}]"

// during runs a command again and again until stop is called.
func during(t *testing.T, ns *netlab.Namespace, argv ...string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			_ = exec.CommandContext(ctx, "nsenter", append([]string{"--net=" + ns.Path()}, argv...)...).Run() // it may get no reply
		}
	})
	return func() { cancel(); running.Wait() }
}

// Each verdict names only what the kernel has shown.
func testTraceDoesNotGuess(t *testing.T, n *node.Node) {
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) { traceDoesNotGuess(t, n, f) })
}

func traceDoesNotGuess(t *testing.T, n *node.Node, f netlab.Family) {
	far, iptables := f.Pick("203.0.113.9", "2001:db8:113::9"), f.Pick("iptables", "ip6tables")
	web, ns := "web-"+f.String(), netlab.New(t)
	pod := n.AddPod(t, web, ns)
	defer func() { netlab.Must(t, n.Del(t, pod)) }()
	// The other cases close only one destination, or are the pod's own firewall.
	causes := map[string]string{"legacy iptables drops it unseen": iptables + "-legacy", "gVisor has taken the address": "inside a pod has lost"}
	for _, c := range []struct {
		traced
		in         *netlab.Namespace
		make, undo string
	}{
		{
			traced{"the host has no route", []string{web, far}, 1, []string{
				"DROPPED: the kernel has no route to " + far, "route unreachable " + far,
			}},
			nil, "ip route add unreachable " + far, "ip route del unreachable " + far,
		},
		{
			traced{"a router refuses", []string{web, netlab.At(far, 80)}, 0, []string{"PASSES: this node lets the packet pass, but an ICMP error came back"}},
			n.Internet, "sysctl net." + strings.ToLower(f.String()) + ".conf.all.forwarding=1; ip route add unreachable " + far, "ip route del unreachable " + far,
		},
		{
			traced{"a silent server", []string{web, netlab.At(far, 80)}, 0, []string{"PASSES: this node lets the packet pass, but no answer came"}},
			n.Internet, "ip route add blackhole " + far, "ip route del blackhole " + far,
		},
		{
			traced{"legacy iptables drops it unseen", []string{web, f.Internet}, 1, []string{
				"DROPPED: " + iptables + "-legacy filter FORWARD", "(counted: legacy iptables shows no single packet)",
			}},
			nil, iptables + "-legacy -A FORWARD -d " + f.Internet + " -j DROP", iptables + "-legacy -F",
		},
		{
			traced{"the host's own datagram is dropped", []string{f.Host, web + ":7", "--proto", "udp"}, 1, []string{"DROPPED: " + iptables + " filter OUTPUT"}},
			nil, iptables + " -I OUTPUT -p udp --dport 7 -j DROP", iptables + " -D OUTPUT -p udp --dport 7 -j DROP",
		},
		{
			traced{"the pod's firewall", []string{web, f.Internet}, 1, []string{"UNKNOWN: cannot send the packet"}},
			ns, iptables + " -I OUTPUT -j DROP", iptables + " -F",
		},
		{
			traced{"the pod has no route", []string{web, far}, 4, []string{"cannot send a packet from " + f.Of(pod)}},
			ns, "ip route add unreachable " + far, "ip route del unreachable " + far,
		},
		{
			traced{"gVisor has taken the address", []string{web, netlab.At(f.Internet, 80)}, 0, []string{"and its answer", "PASSES: " + f.Internet + " answers"}},
			ns, "ip addr flush dev eth0", "true",
		},
	} {
		shell := netlab.Run
		if c.in != nil {
			shell = c.in.Run
		}
		shell(t, "sh", "-ec", c.make)
		c.run(t, n)
		if cause := causes[c.name]; cause != "" {
			n.DoctorNames(t, cause)
		}
		shell(t, "sh", "-ec", c.undo)
	}
}

// With br_netfilter, a packet gets another trace ID between PREROUTING and FORWARD.
func TestTraceFromABridge(t *testing.T) {
	n := node.New(t, tracePools)
	pod, other := n.AddPod(t, "web", netlab.New(t)), netlab.New(t)
	netlab.Run(t, "sh", "-ec", `ip link add docker0 up type bridge nf_call_iptables 1; ip addr add 172.17.0.1/16 dev docker0
		ip link add port up master docker0 type veth peer name eth0 netns `+other.Name+`; sysctl net.ipv4.conf.docker0.forwarding=1`)
	defer netlab.Run(t, "sh", "-ec", "ip link del port; ip link del docker0")
	other.Run(t, "sh", "-ec", "ip link set eth0 up; ip addr add 172.17.0.2/16 dev eth0; ip route add default via 172.17.0.1")
	defer during(t, other, "ping", "-c20", "-i0.2", pod.Address.String())()
	traced{"closed", []string{"172.17.0.2", "web", "--watch=20s"}, 1, []string{"DROPPED: nft ip mknet unpublished", "routedFrom"}}.run(t, n)
}

// A heavy flow makes more reports than mknetd reads. The verdict must stay right.
func TestTraceOfAHeavyFlow(t *testing.T) {
	n := node.New(t, tracePools)
	ns := netlab.New(t)
	n.AddPod(t, "web", ns)
	defer during(t, ns, "ping", "-qf", "-w5", netlab.InternetAddr)()
	traced{"watched", []string{"web", netlab.InternetAddr, "--watch=20s"}, 0, []string{"PASSES: " + netlab.InternetAddr + " answers"}}.run(t, n)
	traced{"sent", []string{"web", netlab.InternetAddr + ":9"}, 0, []string{"MASQUERADE", "PASSES: " + netlab.InternetAddr + " answers"}}.run(t, n)
}

func TestTraceAsksTheResolverNow(t *testing.T) {
	const intranet, intranet6 = "192.168.7.7", "fd00:7::7"
	n := node.NewDual(t, "resolver: {nameservers: ["+netlab.InternetAddr+"]}")
	netlab.ServeDNS(t, n.Internet, netlab.InternetAddr+":53", netlab.DNSZone(0, func(name string) []string {
		return map[string][]string{
			"ok": {netlab.InternetAddr, netlab.SiteAddr6}, "intranet": {intranet, intranet6}, "here": {netlab.HostAddr, netlab.HostAddr6}, "old": {netlab.InternetAddr},
		}[strings.Split(name, ".")[0]]
	}))
	resolver := n.StartNames(t)
	n.AddPod(t, "box", netlab.New(t))
	server := n.AddPod(t, "web", netlab.New(t))
	netlab.Run(t, "sh", "-ec", `echo 'egress: [{to: [{domain: "*.test"}, {domain: here.test, private: true}]}]' | `+n.Daemon+" policy set box -f - --config "+n.Config)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		web, iptables := netlab.At(f.Of(server), 80), f.Pick("iptables", "ip6tables")
		publish := []string{"PREROUTING", "-t", "nat", "-p", "tcp", "--dport", "8080", "-j", "DNAT", "--to-destination", web}
		netlab.Run(t, iptables, append([]string{"-A"}, publish...)...)
		defer netlab.Run(t, iptables, append([]string{"-D"}, publish...)...)
		for _, c := range []traced{
			{"listed", []string{"box", "ok.test:80"}, 0, []string{"listed by endpoint egress[0]: " + f.Site(), "PASSES"}},
			{"no such name", []string{"box", "typo.test:80"}, 1, []string{
				"DROPPED: DNS typo.test: listed by", "the DNS proxy replies",
			}},
			{"private", []string{"box", "intranet.test:80"}, 1, []string{"DROPPED: ", "private: true"}},
			{"a published port", []string{"box", "here.test:8080"}, 1, []string{"DROPPED: ", "NAT has changed the destination to " + web, "published port"}},
			{"not resolved yet", []string{"box", "ok.new.test:80", "--watch=1s"}, 1, []string{"UNKNOWN: DNS ok.new.test"}},
		} {
			c.in(f).run(t, n)
		}
	})
	traced{"no AAAA record", []string{"-6", "box", "old.test:80"}, 1, []string{"DROPPED: DNS old.test", "without an IPv6 address"}}.run(t, n)
	if err := resolver.Stop(); err != nil {
		t.Fatal(err)
	}
	traced{"resolved before the resolver ended", []string{"box", "ok.test:80"}, 1, []string{
		"DROPPED: DNS ok.test", "the DNS proxy does not run",
	}}.run(t, n)
	n.DoctorNames(t, "the DNS proxy does not run")
}
