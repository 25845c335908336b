package access

import (
	"fmt"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A guest in a micro-VM has a route for its whole prefix, so it asks ARP for each peer.
func testRouteForTheWholePrefix(t *testing.T, n *node.Node) {
	guest, other := netlab.New(t), netlab.New(t)
	a, b := n.AddPod(t, "guest", guest), n.AddPod(t, "other", other)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		guest.Run(t, "ip", "route", "replace", a.IP(f.Family).Subnet.String(), "dev", "eth0")
		netlab.MustConnect(t, guest, netlab.ServeTCP(t, other, netlab.At(f.Of(b), 80)))
		netlab.MustConnect(t, other, netlab.ServeTCP(t, guest, netlab.At(f.Of(a), 80)))
	})
	n.DoctorSilent(t)
}

// The host refuses these first packets before policy has seen them.
func TestErrorsOfTheHostUnderPolicy(t *testing.T) {
	n := node.NewDual(t)
	ns := netlab.New(t)
	n.AddPod(t, "client", ns)
	n.ApplyPolicy(t, node.Document("SecurityGroup", "g", "{ingress: [{protocol: tcp, ports: [{port: 22}]}], egress: [{protocol: icmp}]}")+
		node.Document("Attachment", "g", "{securityGroupRefs: [{name: g}], endpoints: [{name: client}]}"))
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		f.Run(t, nil, "ip", "route", "add", "192.0.2.1", "via", netlab.InternetAddr, "mtu", "lock", "1300")
		f.Run(t, nil, "ip", "route", "add", "unreachable", "192.0.2.2")
		defer f.Run(t, nil, "sh", "-ec", "ip route flush root 192.0.2.0/24")
		for args, want := range map[string]string{
			"-t 1 192.0.2.1":          f.Pick("Time to live exceeded", "Hop limit"),
			"-M do -s 1340 192.0.2.1": "1300",
			"192.0.2.2":               f.Pick("Host Unreachable", "No route"),
		} {
			netlab.Eventually(t, node.Patience, func() error { // the kernel limits the rate of errors
				if out, _ := ns.Try("sh", "-c", "ping -c1 -W2 "+f.Say(args)+" 2>&1; true"); !strings.Contains(out, want) {
					return fmt.Errorf("ping %s: want %q:\n%s", args, want, out)
				}
				return nil
			})
		}
	})
	n.DoctorSilent(t)
}
