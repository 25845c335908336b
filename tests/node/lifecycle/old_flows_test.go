package lifecycle

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A DNAT rule leads a client to an unused address, and is then deleted. Only the flow's conntrack
// entry could take the client to that address's next owner.
func TestNoOldFlowReachesANewOwner(t *testing.T) {
	n := node.NewDual(t, "log: {level: debug}")
	first := n.BootWorkload(t, "veth", "first", nil)
	next := map[netlab.Family]string{}
	addr, addr6 := first.Endpoint.Address, first.Endpoint.IPv6.Address
	for _, c := range []struct {
		name   string
		around func(begin func())
	}{
		{"running", func(begin func()) { begin() }},
		{"before-a-restart", func(begin func()) { begin(); n.Stop(t); n.Start(t) }},
		{"while-dead", func(begin func()) { n.Kill(t); begin(); n.Start(t) }},
		{"after-a-flush", func(begin func()) { netlab.Run(t, "nft", "flush ruleset"); begin(); n.AwaitRepair(t) }},
	} {
		addr, addr6 = addr.Next(), addr6.Next()
		next[netlab.IPv4], next[netlab.IPv6] = addr.String(), addr6.String()
		old := map[netlab.Family]net.Conn{}
		c.around(func() {
			netlab.Run(t, "nft", "add table inet old; add chain inet old out { type nat hook output priority 0; }")
			for f, to := range next {
				netlab.Run(t, "nft", "add rule inet old out udp dport 7777 dnat", f.Pick("ip", "ip6"), "to", to)
				old[f] = sendDatagram(t, f.Internet, "old")
				netlab.Contains(t, netlab.Run(t, "conntrack", "-L", "-f", f.Pick("ipv4", "ipv6")), "src="+to+" ")
			}
			netlab.Run(t, "nft", "flush chain inet old out")
		})
		owner := n.BootWorkload(t, "veth", c.name, node.Keys{"runtimeConfig": node.Keys{"ips": []string{addr.String(), addr6.String()}}})
		for f := range next {
			mustMissOwner(t, c.name, f, owner, old[f])
		}
		netlab.Run(t, "nft", "delete table inet old")
	}
	reuseAddresses(t, n, first)
}

// mustMissOwner sends on the old flows, and then on a new one, which alone may arrive.
func mustMissOwner(t *testing.T, story string, f netlab.Family, owner *node.Workload, old ...net.Conn) {
	t.Helper()
	server := netlab.ListenUDPIn(t, owner.Namespace, f.Family, 7777)
	for _, c := range old {
		_, _ = netlab.Waiting(c) // an ICMP error would fail the write
		_, err := c.Write([]byte("old"))
		netlab.Must(t, err)
	}
	netlab.Flush(t)
	sendDatagram(t, owner.AddrIn(f), "new")
	if got, err := netlab.Arrived(t, server); string(got) != "new" {
		t.Errorf("%s, %s: the new owner first gets %q (%v)", story, f, got, err)
	}
}

// reuseAddresses passes the addresses from owner to owner, while flows to them begin around each DEL.
func reuseAddresses(t *testing.T, n *node.Node, owner *node.Workload) {
	families := []netlab.Family{netlab.IPv4, netlab.IPv6}
	same := node.Keys{"runtimeConfig": node.Keys{"ips": []string{owner.Addr(), owner.AddrIn(netlab.IPv6)}}}
	old := map[netlab.Family][]net.Conn{}
	begin := func(flows int) {
		for range flows {
			for _, f := range families {
				old[f] = append(old[f], sendDatagram(t, f.Internet, "old"))
			}
		}
	}
	del := func() { netlab.Must(t, owner.CNI(t, n, "DEL")) }
	delBesideHeldPacket := func() { old[netlab.IPv4] = append(old[netlab.IPv4], holdFirstPacket(t, del)) }

	netlab.Run(t, "nft", "add table inet old; add chain inet old out { type nat hook output priority 0; }")
	defer netlab.Run(t, "nft", "delete table inet old")
	for _, c := range []struct {
		name     string
		searches bool
		play     func()
	}{
		{"flood-after-del", true, func() {
			del()
			begin(100)
		}},
		{"around-del", false, func() {
			begin(100)
			var deleting sync.WaitGroup
			deleting.Go(del)
			for range 40 {
				time.Sleep(rand.N(time.Millisecond))
				begin(1)
			}
			deleting.Wait()
			begin(3)
		}},
		{"held-packet", false, delBesideHeldPacket},
		{"held-packet-without-link", true, func() {
			netlab.Run(t, "ip", "link", "del", owner.Endpoint.HostLink)
			delBesideHeldPacket()
		}},
		{"killed-after-del", true, func() {
			del()
			begin(1)
			n.Kill(t)
			n.Start(t)
		}},
	} {
		clear(old)
		for _, f := range families {
			netlab.Run(t, "nft", "add rule inet old out udp dport 7777 dnat", f.Pick("ip", "ip6"), "to", owner.AddrIn(f))
		}
		c.play()
		netlab.Run(t, "nft", "flush chain inet old out")
		owner = n.BootWorkload(t, "veth", c.name, same)
		for _, f := range families {
			mustMissOwner(t, c.name, f, owner, old[f]...)
		}
		if got, always := searched(t, n, owner); got != (c.searches || always) {
			t.Errorf("%s: ADD has searched conntrack: %t", c.name, got)
		}
	}
}

// searched returns whether the workload's ADD has searched conntrack, and whether each must on this kernel.
func searched(t *testing.T, n *node.Node, w *node.Workload) (did, always bool) {
	log, err := os.ReadFile(n.Dir + "/mknetd.log")
	netlab.Must(t, err)
	did = regexp.MustCompile("ADD searched all of conntrack.*" + w.Endpoint.Generation.String()).Match(log)
	for _, module := range []string{"openvswitch", "act_ct", "nf_conntrack_bridge"} {
		if _, err := os.Stat("/sys/module/" + module); err == nil {
			return did, true
		}
	}
	return did, strings.Contains(string(log), "each ADD searches all of conntrack")
}

// holdFirstPacket begins a flow, and calls meanwhile after its packet has passed mknet_sight. Millions of
// jumps then keep the flow out of the conntrack table, for longer than a DEL takes on an idle machine.
func holdFirstPacket(t *testing.T, meanwhile func()) net.Conn {
	rules := "add table ip hold; add counter ip hold entered; add chain ip hold c0\n"
	for level := range 4 {
		rules += fmt.Sprintf("add chain ip hold c%d\n", level+1)
		rules += strings.Repeat(fmt.Sprintf("add rule ip hold c%d jump c%d\n", level+1, level), 64)
	}
	netlab.Run(t, "nft", rules+`add chain ip hold last { type filter hook postrouting priority 2147483646; }
		add rule ip hold last udp dport 7777 counter name entered jump c4`)
	defer netlab.Run(t, "nft", "delete table ip hold")

	var c net.Conn
	var sending sync.WaitGroup
	sending.Go(func() { c = sendDatagram(t, netlab.IPv4.Internet, "old") })
	netlab.Eventually(t, time.Minute, func() error {
		if strings.Contains(netlab.Run(t, "nft", "list counter ip hold entered"), "packets 0 ") {
			return errors.New("the packet has not reached the chain")
		}
		return nil
	})
	meanwhile()
	sending.Wait()
	return c
}

func sendDatagram(t *testing.T, to, text string) net.Conn {
	t.Helper()
	c, err := net.Dial("udp", netlab.At(to, 7777))
	netlab.Must(t, err)
	t.Cleanup(func() { c.Close() })
	_, err = c.Write([]byte(text))
	netlab.Must(t, err)
	return c
}
