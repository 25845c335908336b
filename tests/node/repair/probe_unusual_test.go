package repair

import (
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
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

func TestFirewallForPodsOnlyRaisesNoAlarm(t *testing.T) {
	n := node.New(t, "auditInterval: 0s", node.PodPool)
	withTable(t, "chain forward { type filter hook forward priority 0; policy drop; ct state established accept; }")
	n.DoctorNames(t, "a new endpoint of", "nft inet own forward")

	netlab.Run(t, "nft", "add rule inet own forward ip saddr 10.91.0.0/24 accept")
	n.DoctorSilent(t)
	n.Connect(t, n.BootWorkload(t, "veth", "pod", nil))
	n.DoctorSilent(t)
	netlab.Contains(t, strings.Join(n.Doctor(t, "probe"), "\n"), "a new endpoint of childPool")

	n.BootWorkload(t, "multikernel", "child", nil)
	n.DoctorNames(t, "a new endpoint of childPool", "nft inet own forward")
}

func TestFirewallForSomeClientsRaisesNoAlarm(t *testing.T) {
	for _, flavour := range []string{"nft", "legacy"} {
		t.Run(flavour, func(t *testing.T) {
			if flavour == "legacy" {
				netlab.UseLegacy(t)
			}
			n := node.New(t, "auditInterval: 0s")
			listener := sites.Listen(t, n.BootWorkload(t, "multikernel", "web", nil).Namespace, 80)
			netlab.Run(t, n.Daemon, "policy", "allow", "web", "--config", n.Config, "-p", "0.0.0.0:8081:80")
			admitOnly := func(client string) {
				rule := " FORWARD -i up0 ! -s " + client + " -p tcp --syn -j DROP"
				netlab.Shell(t, "iptables -w -I"+rule)
				t.Cleanup(func() { netlab.Shell(t, "iptables -w -D"+rule) })
			}
			admitOnly(netlab.InternetAddr)
			n.DoctorNames(t, "probe of web", "step port", "probePeers") // no client has come yet

			client := sites.Dial(t, &node.Workload{Namespace: n.Internet}, netlab.HostAddr, 8081)
			server, err := listener.Accept()
			netlab.Must(t, err)
			defer server.Close()
			n.DoctorSilent(t)
			sites.Carry(t, client, server, []byte("the probe has not harmed this connection"))

			admitOnly("192.0.2.7") // the open connection must not hide that
			n.DoctorNames(t, "probe of web", "step port", netlab.InternetAddr)
		})
	}
}

// A rule between pods is usually intended, so doctor leaves it to trace.
func TestTraceNamesARuleBetweenPods(t *testing.T) {
	n := node.New(t, "auditInterval: 0s", node.PodPool)
	n.BootWorkload(t, "veth", "web", nil)
	netlab.ServeTCP(t, n.BootWorkload(t, "veth", "db", nil).Namespace, ":80")
	withTable(t, `chain forward { type filter hook forward priority 0; iifname "lxc*" oifname "lxc*" drop; }`)
	n.WantTrace(t, "web", "db:80", "no: ", "nft inet own forward")
	n.DoctorSilent(t)
}

func TestProbeNamesADeadQueueOfTheUplink(t *testing.T) {
	n := node.New(t, quickAudit, node.PodPool)
	w := n.BootWorkload(t, "veth", "pod", nil)
	server := farServer(t, n)
	netlab.Shell(t, "tc qdisc add dev up0 root pfifo limit 100")
	netlab.MustConnect(t, w.Namespace, server)
	n.DoctorSilent(t)

	netlab.Shell(t, "tc qdisc del dev up0 root; tc qdisc add dev up0 root pfifo limit 0")
	node.KeepTrying(t, w.Namespace, server)
	awaitOutage(t, n, w, "uplink")
	n.DoctorNames(t, "step uplink", "its qdisc pfifo", "tc -s qdisc")
	netlab.Shell(t, "tc qdisc del dev up0 root; tc qdisc add dev up0 root tbf rate 1mbit burst 10k limit 1")
	n.DoctorNames(t, "step uplink", "its qdisc tbf")
	netlab.Shell(t, "tc qdisc del dev up0 root")
	awaitOutage(t, n, w, "")
}
