package hosts

import (
	"fmt"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// No resync helps here, so mknetd must pick these changes from the kernel's reports.
func TestRoutesThatMatterAreNoticedBesideMany(t *testing.T) {
	n := node.Prepare(t, "auditInterval: 1h", node.DualPodPool)
	n.AddUplink6(t)
	const bgp = " via " + netlab.InternetAddr + " proto bgp"
	netlab.Must(t, netlab.Many(20_000, "route add 11.%d.%d.0/24"+bgp))
	netlab.Must(t, netlab.Many(3000, "route add 12.%d.%d.0/24 dev up0"))
	netlab.Veth(t, netlab.End{Link: "up1", Addr: "192.0.2.10/24"},
		netlab.End{NS: n.Internet, Link: "inet1", Addr: "192.0.2.1/24"})
	n.Start(t)
	pod := n.AddPod(t, "web", netlab.New(t))
	health := func() string {
		h, err := n.Client(t).Health(t.Context())
		netlab.Must(t, err)
		return fmt.Sprint(h.Causes)
	}
	degraded := func() string { return fmt.Sprint(n.Endpoint(t, pod.Generation).Degraded) }
	rules := func() string {
		return netlab.Run(t, "sh", "-c", "iptables-save; nft list chain ip mknet neighbours")
	}
	for _, c := range []struct {
		route string
		read  func() string
		sign  string
	}{
		{"10.91.0.0/25" + bgp, health, "10.91.0.0/25"},
		{"local " + pod.Address.String() + " dev lo", degraded, "hidden"},
		{"100.99.0.0/24 via 192.0.2.1", rules, "up1"},
		{"192.168.0.0/16 dev up0", rules, "192.168.0.0/16"},
	} {
		for _, verb := range []string{"add", "del"} {
			netlab.Must(t, netlab.Many(1000, "route "+verb+" 21.%d.%d.0/24"+bgp))
			netlab.Shell(t, "ip route "+verb+" "+c.route)
			netlab.Eventually(t, node.Patience, func() error {
				if got := c.read(); strings.Contains(got, c.sign) != (verb == "add") {
					return fmt.Errorf("after `ip route %s %s`: %.1000s", verb, c.route, got)
				}
				return nil
			})
		}
	}
}
