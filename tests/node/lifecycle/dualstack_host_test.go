package lifecycle

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"golang.org/x/net/ipv6"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// The first ADD with a range of each family turns IPv6 on. mknetd needs no key for it.
func TestRangesOfCRIO(t *testing.T) {
	suite.Root(t)
	routes := []node.Keys{{"dst": "0.0.0.0/0"}, {"dst": "::/0"}}
	range4, range6 := []node.Keys{{"subnet": "10.85.0.0/16"}}, []node.Keys{{"subnet": "1100:200::/24"}}
	d := newDelegated(t, "host-local", node.Keys{"ranges": [][]node.Keys{range4, range6}, "routes": routes})
	one, two := netlab.New(t), netlab.New(t)

	netlab.Run(t, "sysctl", "-qw", "net.ipv6.conf.all.disable_ipv6=1")
	_, err := d.call("ADD", "c1", one.Path())
	node.WantCode(t, err, 103, "IPv6 is disabled on this host")
	netlab.Run(t, "sysctl", "-qw", "net.ipv6.conf.all.disable_ipv6=0")
	d.n.AddUplink6(t)
	_, err = d.call("ADD", "c1", one.Path(), node.Keys{"ipam": node.Keys{"type": "host-local", "ranges": [][]node.Keys{range6}, "dataDir": d.conf["ipam"].(node.Keys)["dataDir"]}})
	node.WantCode(t, err, 2, "IPv6 alone")
	d.wantAddresses("after the refusals")

	a, b := d.add("c1", one), d.add("c2", two)
	if got := fmt.Sprint(a.IPv6.Subnet, a.IPv6.Gateway, a.IPv6.PodRoutes()); got != "1100:200::/24 1100:200::1 [::/0]" {
		t.Errorf("record %s", got)
	}
	for _, to := range []string{b.IPv6.Address.String(), a.IPv6.Gateway.String(), netlab.InternetAddr6, netlab.InternetAddr} {
		netlab.MustPing(t, one, to)
	}
	netlab.Contains(t, netlab.Run(t, "ip", "-6", "rule"), "to 1100:200::/24")

	t.Run("a pod's router advertisement changes nothing", func(t *testing.T) {
		const show = "ip -6 route show table all | grep -v ' up0 '; ip -6 -o addr | grep -v ' up0 '"
		// The peer must listen, or an advertisement that arrives would not show.
		two.Run(t, "sysctl", "-qw", "net.ipv6.conf.eth0.accept_ra=2")
		before := netlab.Shell(t, show) + two.Run(t, "sh", "-c", show)
		netlab.Must(t, one.Enter(func() error { return advertise("ff02::1", a.IPv6.Gateway.String(), b.IPv6.Address.String()) }))
		netlab.MustPing(t, one, b.IPv6.Address.String()) // it follows the advertisements
		if after := netlab.Shell(t, show) + two.Run(t, "sh", "-c", show); after != before {
			t.Errorf("before:\n%s\nafter:\n%s", before, after)
		}
	})

	_, err = d.call("CHECK", "c1", one.Path())
	netlab.Must(t, err)
	one.Run(t, "ip", "-6", "route", "del", "default")
	_, err = d.call("CHECK", "c1", one.Path())
	node.WantCode(t, err, 106, "route ::/0 via 1100:200::1")
	_, err = d.call("GC", "", "", node.Keys{"cni.dev/valid-attachments": []any{}})
	netlab.Must(t, err)
	node.PodGone(t, a)
	node.PodGone(t, b)
	d.wantAddresses("after GC")
	if rules := netlab.Run(t, "ip", "-6", "rule"); strings.Contains(rules, "1100:") {
		t.Errorf("the subnet's rule has outlived its pods:\n%s", rules)
	}
}

// advertise offers eth0 as a router, with the prefix 2001:db8:bad::/64 (RFC 4861, section 4.2).
func advertise(destinations ...string) error {
	link, err := net.InterfaceByName("eth0")
	if err != nil {
		return err
	}
	addrs, err := link.Addrs()
	if err != nil {
		return err
	}
	from := &ipv6.ControlMessage{HopLimit: 255, IfIndex: link.Index}
	for _, a := range addrs {
		if ip := a.(*net.IPNet).IP; ip.IsLinkLocalUnicast() {
			from.Src = ip
		}
	}
	c, err := net.ListenPacket("ip6:58", "::")
	if err != nil {
		return err
	}
	defer c.Close()
	message := append([]byte{134, 4: 64, 6: 0xff, 16: 3, 4, 64, 0xc0, 21: 1, 25: 1, 31: 0}, net.ParseIP("2001:db8:bad::")...)
	for _, to := range destinations {
		if _, err := ipv6.NewPacketConn(c).WriteTo(message, from, &net.IPAddr{IP: net.ParseIP(to)}); err != nil {
			return fmt.Errorf("advertise to %s: %w", to, err)
		}
	}
	return nil
}

func TestOverlapInIPv6(t *testing.T) {
	n := node.NewDual(t)
	add := func() error {
		_, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: "c1", Netns: netlab.New(t).Path(), IfName: "eth0", Config: asking("fd00:91::5")})
		return err
	}
	netlab.Run(t, "ip", "route", "add", "fd00:91::/112", "via", netlab.InternetAddr6)
	node.WantCode(t, add(), 103, "route fd00:91::/112 via "+netlab.InternetAddr6)
	netlab.Eventually(t, node.Patience, func() error {
		if err := add(); !strings.Contains(fmt.Sprint(err), "(fd6d:6b00::/64 is free)") {
			return fmt.Errorf("ADD names no free prefix: %w", err)
		}
		return nil
	})
	netlab.Run(t, "ip", "route", "del", "fd00:91::/112")
	netlab.Eventually(t, node.Patience, add)
}
