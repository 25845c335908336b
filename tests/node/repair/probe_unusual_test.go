package repair

import (
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// farServer starts a server behind the router, and returns its address.
func farServer(t *testing.T, n *node.Node) string {
	n.Internet.Run(t, "sh", "-ec", "ip link set lo up; ip route add local 192.0.2.7 dev lo")
	return netlab.ServeTCP(t, n.Internet, "192.0.2.7:8080")
}

func TestDefaultRouteInAnotherTableRaisesNoAlarm(t *testing.T) {
	for _, c := range []struct{ name, first, second string }{
		{"by source", "from 10.91.0.0/24 lookup 100", "from 172.30.0.0/16 lookup 100"},
		{"wg-quick", "lookup main suppress_prefixlength 0", "not fwmark 7 lookup 100"},
	} {
		t.Run(c.name, func(t *testing.T) {
			n := node.Prepare(t, quickAudit, node.PodPool)
			netlab.Shell(t, "ip route del default; ip route add default via $0 table 100", netlab.InternetAddr)
			netlab.Shell(t, "ip rule add pref 201 "+c.first+"; ip rule add pref 202 "+c.second)
			defer netlab.Shell(t, "ip rule del pref 201; ip rule del pref 202; ip route flush table 100")
			n.Start(t)
			n.DoctorSilent(t)
			server := farServer(t, n)
			for _, kind := range []string{"veth", "multikernel"} {
				netlab.MustConnect(t, n.BootWorkload(t, kind, kind, nil).Namespace, server)
			}
			n.DoctorSilent(t)
		})
	}
}

func TestSNATToARoutedAddressRaisesNoAlarm(t *testing.T) {
	n := node.New(t, quickAudit, node.PodPool)
	n.Internet.Run(t, "ip", "route", "add", "192.0.2.99", "via", netlab.HostAddr)
	withTable(t, "chain out { type nat hook postrouting priority 90; oifname up0 snat ip to 192.0.2.99; }")
	n.DoctorSilent(t)
	w := n.BootWorkload(t, "veth", "pod", nil)
	if _, server := n.Connect(t, w); !strings.HasPrefix(server.RemoteAddr().String(), "192.0.2.99:") {
		t.Fatalf("the server sees %s", server.RemoteAddr())
	}
	node.KeepTrying(t, w.Namespace, "192.0.2.8:443") // it never answers
	wantNoAlarm(t, n)
}
