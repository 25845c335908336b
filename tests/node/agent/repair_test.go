package agent

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

func onlineChild(t *testing.T, n *node.Node) *child {
	t.Helper()
	c := newChild(t, n)
	c.startAgent(t)
	c.startShim(t)
	c.awaitOnline(t)
	return c
}

const showLink = `ip -br addr show mkn0 scope global; ip link show mkn0 | grep -o 'mtu [0-9]*'; ip route; ip -6 route show default`

// awaitOutput waits until script prints want in the child.
func (c *child) awaitOutput(t *testing.T, script, want string) {
	t.Helper()
	netlab.Await(t, c.first, node.Patience, func() error {
		if got, _ := c.Try("sh", "-c", script); strings.TrimSpace(got) != strings.TrimSpace(want) {
			return fmt.Errorf("got\n%s\nwant\n%s", got, want)
		}
		return nil
	})
}

func testLinkIsRepairedWithinTheSession(t *testing.T, n *node.Node) {
	for _, damage := range []string{
		"ip link set mkn0 down",
		"ip link set mkn0 down; ip link set mkn0 up",
		"ip addr flush dev mkn0",
		"ip route del default; ip -6 route del default",
		"ip route flush table main",
		"ip route flush table local dev mkn0; ip route flush dev mkn0",
		"ip link set mkn0 mtu 576",
	} {
		t.Run(damage, func(t *testing.T) {
			c := onlineChild(t, n)
			healthy := c.Run(t, "sh", "-c", showLink)
			c.Run(t, "sh", "-ec", damage)
			c.awaitOutput(t, showLink, healthy)
			c.awaitOnline(t)
			netlab.MustPing(t, c.Namespace, netlab.HostAddr6)
			netlab.MustPing(t, c.Namespace, "127.0.0.1")
			if strings.Contains(c.read("console"), "session ended") {
				t.Error("the repair has cost the session")
			}
		})
	}
}

const otherLink = "ip link add vpn0 type veth peer name vpn1; ip link set vpn1 up; ip link set vpn0 up; "

// A VPN, an own address and many routes survive a repair, a new session and a new agent.
func testChildKeepsItsOwnSettings(t *testing.T, n *node.Node) {
	c := onlineChild(t, n)
	gateway := c.ep.Gateway.String()
	c.Run(t, "sh", "-ec", otherLink+`
		ip addr add 203.0.113.9/32 dev mkn0
		ip route add `+netlab.InternetAddr+` via `+gateway+`
		ip route replace default dev vpn0
		seq 0 4999 | awk '{ print "route add 10." int($1/256) "." $1%256 ".0/24 dev vpn0" }' | ip -batch -`)
	own := c.Run(t, "sh", "-c", showLink)
	c.Run(t, "ip", "link", "set", "mkn0", "mtu", "1300")
	c.await(t, "console", "link repaired")
	c.startShim(t)
	c.awaitOnline(t)
	netlab.Must(t, c.first.Stop())
	c.startAgent(t)
	c.awaitOnline(t)
	if got := c.Run(t, "sh", "-c", showLink); got != own {
		t.Errorf("the agent has changed the child's settings:\n%.500s", got)
	}
	c.Run(t, "ip", "link", "del", "vpn0")
	c.awaitOutput(t, "ip route show default", "default via "+gateway+" dev mkn0")
}

// A VPN's kill switch lets only the VPN's own packets use the gateway.
func testDefaultRouteMayLeadNowhere(t *testing.T, n *node.Node) {
	for _, kind := range []string{"unreachable", "blackhole"} {
		t.Run(kind, func(t *testing.T) {
			c := onlineChild(t, n)
			c.Run(t, "ip", "route", "add", netlab.InternetAddr, "via", c.ep.Gateway.String())
			c.Run(t, "ip", "route", "replace", kind, "default")
			c.Run(t, "ip", "link", "set", "mkn0", "mtu", "1300")
			c.await(t, "console", "link repaired")
			c.startShim(t)
			c.awaitOnline(t)
			c.awaitOutput(t, "ip route show default", kind+" default")
		})
	}
}

func testHostLearnsWhatCannotBeRepaired(t *testing.T, n *node.Node) {
	c := onlineChild(t, n)
	c.Run(t, "sh", "-ec", otherLink+"ip route replace default dev vpn0")
	c.await(t, "shim.log", "local-fault")
	c.await(t, "console", "configure mkn0")
	netlab.Contains(t, c.read("shim.log"), "vpn0 has the default route")
	c.Run(t, "ip", "link", "del", "vpn0")
	c.startShim(t)
	c.awaitOnline(t)
}

func testChildMayTurnIPv6Off(t *testing.T, n *node.Node) {
	c := onlineChild(t, n)
	c.Run(t, "sh", "-c", "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6")
	c.await(t, "shim.log", "the child has turned IPv6 off")
	c.awaitOnline(t)
}

func TestHostLearnsOfANetworkManager(t *testing.T) {
	suite.Slow(t)
	c := onlineChild(t, node.New(t))
	manager, err := process.Start("", exec.Command("nsenter", "--net="+c.Path(), "sh", "-c",
		"while sleep 0.1; do ip addr flush dev mkn0; done"))
	netlab.Must(t, err)
	defer manager.Kill()
	c.await(t, "shim.log", "undoes each repair")
	manager.Kill()
	c.awaitOnline(t)
}
