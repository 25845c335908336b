package lifecycle

import (
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func asking(ips ...string) node.Keys {
	return node.Keys{"mode": "veth", "runtimeConfig": node.Keys{"ips": ips}}
}

func TestDualStackAddresses(t *testing.T) {
	n := node.Prepare(t, node.ChildPool6, `pools: [{name: pods, prefix: 10.91.0.0/24, prefix6: "fd00:91::/64"}, {name: old, prefix: 10.92.0.0/24}]`)
	n.AddUplink6(t)
	n.Start(t)
	refused := func(t *testing.T, config node.Keys, code uint, words string) {
		t.Helper()
		before := len(n.List(t))
		_, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: "refused", Netns: netlab.New(t).Path(), IfName: "eth0", Config: config})
		node.WantCode(t, err, code, words)
		if after := len(n.List(t)); after != before {
			t.Errorf("%d records after the refusal, %d before", after, before)
		}
	}
	n.Run(t, "from the pools", func(t *testing.T) {
		pod, child := n.AddPod(t, "pod", netlab.New(t)), n.Add(t, "child", netlab.New(t), "eth0")
		if got := fmt.Sprint(pod.IPv6, pod.Needs, child.IPv6); got != "{fd00:91::2 fd00:91::/64 fd00:91::1 [] [] true} [ipv6] {fd00:30::2 fd00:30::/64 fe80::1 [] [] true}" {
			t.Errorf("records: %s", got)
		}
		netlab.Must(t, n.Check(t, pod))
		netlab.Must(t, n.Check(t, child))
		netlab.Contains(t, n.Command("endpoints", "FD00:91:0::2"), pod.Generation.Short())
		netlab.Contains(t, n.Command("endpoints", "-o", "wide"), "fd00:91::2", "fd00:30::2")
		if old := n.AddPod(t, "old", netlab.New(t), node.Keys{"pool": "old"}); old.DualStack() || old.Needs != nil {
			t.Errorf("a pool without prefix6 gave %v and needs %v", old.IPv6, old.Needs)
		}
		pod.IPv6.Address = pod.IPv6.Address.Next()
		node.WantCode(t, n.Check(t, pod), 106, "prevResult does not have address fd00:91::2/64")
	})
	n.Run(t, "requested", func(t *testing.T) {
		// The next pod of the pool would get fd00:91::4.
		first := n.AddPod(t, "first", netlab.New(t), asking("fd00:91::4/64", "10.91.0.50"))
		n.Stop(t)
		n.Start(t)
		var all []string
		for i := range 3 {
			all = append(all, n.AddPod(t, fmt.Sprint("p", i), netlab.New(t)).IPv6.Address.String())
		}
		if got := fmt.Sprint(first.Addresses()); got != "[10.91.0.50 fd00:91::4]" || slices.Contains(all, "fd00:91::4") {
			t.Errorf("the first pod has %s, the others %s", got, all)
		}
		refused(t, asking("fd00:91::4"), 100, first.Generation.String())
		netlab.Must(t, n.Del(t, first))
		n.AddPod(t, "heir", netlab.New(t), asking("fd00:91::4"))
	})
	n.Run(t, "leased", func(t *testing.T) {
		lease, err := n.Client(t).Allocate(t.Context(), api.LeaseRequest{Address: netip.MustParseAddr("10.91.0.9")})
		if err != nil || lease.Address6.String() != "fd00:91::9" {
			t.Fatalf("lease %+v: %v", lease, err)
		}
		refused(t, asking("fd00:91::9"), 100, "a lease has it")
		req := api.CreateRequest{
			Attachment: endpoint.Attachment{Network: node.Network, ContainerID: "c1", IfName: "eth0"},
			Mode:       endpoint.Veth, NetnsPath: netlab.New(t).Path(), Lease: lease.ID,
		}
		if ep, err := n.Client(t).CreateEndpoint(t.Context(), req, nil); err != nil || ep.IPv6.Address != lease.Address6 {
			t.Errorf("the pod of the lease has %s: %v", ep.IPv6.Address, err)
		}
	})
	n.Run(t, "refusals", func(t *testing.T) {
		refused(t, asking("fd00:92::4"), 7, "is not in fd00:91::/64")
		refused(t, asking("fd00:91::1"), 7, "gateway")
		refused(t, asking("fd00:91::4%eth0"), 7, "zone")
		refused(t, asking("::ffff:10.91.0.4"), 7, "write it as 10.91.0.4")
		refused(t, asking("fd00:91::4", "fd00:91::5"), 2, "one address of IPv6")
		refused(t, node.Keys{"mode": "veth", "mtu": 1279}, 7, "too small for IPv6")
		old := asking("fd00:91::4")
		old["pool"] = "old"
		refused(t, old, 103, "pool old has no prefix6")
	})
	// A program may bind and connect as soon as ADD has returned.
	n.Run(t, "usable at once", func(t *testing.T) {
		for i := range 5 {
			ns := netlab.New(t)
			if i == 0 { // as Docker leaves it; ptp turns it on for its interface too
				ns.Run(t, "sysctl", "-qw", "net.ipv6.conf.all.disable_ipv6=1")
			}
			req := api.CreateRequest{Attachment: endpoint.Attachment{Network: node.Network, ContainerID: fmt.Sprint("c", i), IfName: "eth0"}, Mode: endpoint.Veth, NetnsPath: ns.Path()}
			ep, err := n.Client(t).CreateEndpoint(t.Context(), req, nil)
			netlab.Must(t, err)
			netlab.Must(t, ns.Enter(func() error {
				c, err := net.DialUDP("udp6", &net.UDPAddr{IP: ep.IPv6.Address.AsSlice()}, &net.UDPAddr{IP: net.ParseIP(netlab.InternetAddr6), Port: 9})
				if err != nil {
					return err
				}
				return c.Close()
			}))
			if out := ns.Run(t, "ip", "-6", "addr") + netlab.Run(t, "ip", "-6", "addr", "show", "dev", ep.HostLink); strings.Contains(out, "tentative") {
				t.Errorf("an address is tentative:\n%s", out)
			}
		}
	})
	n.Run(t, "every version of the result", func(t *testing.T) {
		for _, version := range []string{"0.3.1", "0.4.0", "1.0.0", "1.1.0"} {
			config := asking("10.91.0.7")
			config["cniVersion"] = version
			call := node.Call{ContainerID: "c1", Netns: netlab.New(t).Path(), IfName: "eth0", Config: config}
			var result struct {
				IPs    []struct{ Version, Address, Gateway string }
				Routes []struct{ Dst, GW string }
			}
			netlab.Must(t, json.Unmarshal(n.AddResult(t, call), &result))
			want := "{[{4 10.91.0.7/24 10.91.0.1} {6 fd00:91::7/64 fd00:91::1}] [{10.91.0.1/32 } {0.0.0.0/0 10.91.0.1} {fd00:91::1/128 } {::/0 fd00:91::1}]}"
			if version >= "1" {
				want = strings.NewReplacer("{4 ", "{ ", "{6 ", "{ ").Replace(want)
			}
			if got := fmt.Sprint(result); got != want {
				t.Errorf("version %s:\n%s\nwant\n%s", version, got, want)
			}
			netlab.Must(t, n.Del(t, n.List(t)[0]))
		}
	})
}
