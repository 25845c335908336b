package lifecycle

import (
	"net"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// A DNAT rule leads a client to an unused address, and is then deleted. Only the flow's conntrack
// entry could take the client to that address's next owner.
func TestNoOldFlowReachesANewOwner(t *testing.T) {
	suite.Slow(t)
	n := node.NewDual(t)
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
		for f, to := range next {
			server := netlab.ListenUDPIn(t, owner.Namespace, f.Family, 7777)
			_, _ = netlab.Waiting(old[f]) // an ICMP error would fail the write
			_, err := old[f].Write([]byte("old"))
			netlab.Must(t, err)
			netlab.Flush(t)
			sendDatagram(t, to, "new")
			if got, err := netlab.Arrived(t, server); string(got) != "new" {
				t.Errorf("%s, %s: the new owner first gets %q (%v)", c.name, f, got, err)
			}
		}
		netlab.Run(t, "nft", "delete table inet old")
	}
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
