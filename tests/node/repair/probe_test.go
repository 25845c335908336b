package repair

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

const quickAudit = "auditInterval: 1s"

// shell runs a script on the host. In it, "inside" runs a command in the endpoint's namespace.
func shell(t *testing.T, w *node.Workload, script string) {
	t.Helper()
	netlab.Shell(t, fmt.Sprintf(`LINK=%s PEER=%s OWN=%s ADDRESS=%s; inside() { nsenter --net=%s "$@"; }; %s`,
		w.Endpoint.HostLink, w.Endpoint.PeerLink, w.Endpoint.ChildLink(), w.Addr(), w.Sandbox.Path(), script))
}

func online(w *node.Workload) error {
	_, err := w.Try("sh", "-ec", "ping -nc1 -W1 $0; ping -nc1 -W1 $1", netlab.InternetAddr, netlab.InternetAddr6)
	return err
}

// awaitOutage waits until the endpoint's state names this step, or none.
func awaitOutage(t *testing.T, n *node.Node, w *node.Workload, step string) {
	t.Helper()
	netlab.Eventually(t, node.Patience, func() error {
		ep := n.Endpoint(t, w.Endpoint.Generation)
		if ep.OutageStep() != step || len(ep.Faults()) > 0 {
			return fmt.Errorf("its state is %q, want the step %q", ep.Degraded, step)
		}
		return nil
	})
}

// quietTime lets the audit probe each endpoint more often than an alarm takes.
const quietTime = 9 * time.Second

func wantQuietLog(t *testing.T, n *node.Node) {
	t.Helper()
	time.Sleep(quietTime)
	if said, _ := logSince(t, n, 0); strings.Contains(said, "probe of an") || strings.Contains(said, "cannot probe") {
		t.Errorf("the log has a false alarm:\n%s", said)
	}
}

func wantNoAlarm(t *testing.T, n *node.Node) {
	t.Helper()
	wantQuietLog(t, n)
	if found := n.Doctor(t, "probe"); len(found) > 0 {
		t.Errorf("doctor has a false alarm: %q", found)
	}
}

func TestProbeNamesOutagesOfOthers(t *testing.T) {
	const nftChain = `nft "add table inet other; add chain inet other c { type filter hook %s priority 0; }; add rule inet other c %s"`
	const nftUndo = "nft delete table inet other"
	n := node.NewDual(t, quickAudit)
	w := n.BootWorkload(t, "multikernel", "child", nil)
	const far = "192.0.2.7" // behind the router
	n.Internet.Run(t, "sh", "-ec", "ip link set lo up; ip route add local "+far+" dev lo")
	netlab.ServeTCP(t, n.Internet, far+":8080")
	targets := map[string]string{
		"a rule rejects IPv6": netlab.At(netlab.InternetAddr6, 8080),
		"a rule drops DNS":    netlab.At(netlab.InternetAddr, 53),
	}
	netlab.MustConnect(t, w.Namespace, far+":8080")
	for _, c := range []struct{ name, damage, undo, step, words string }{
		{
			"a rule drops", "iptables -w -I FORWARD -s $ADDRESS -j DROP", "iptables -w -D FORWARD -s $ADDRESS -j DROP",
			"host", "iptables filter FORWARD",
		},
		{
			"a rule rejects IPv6", fmt.Sprintf(nftChain, "forward", "meta nfproto ipv6 meta l4proto tcp reject with tcp reset"),
			nftUndo, "host", "nft inet other c",
		},
		{
			"a rule drops replies", fmt.Sprintf(nftChain, "forward", "iifname up0 drop"), nftUndo,
			"reply", "nft inet other c",
		},
		{
			"replies skip conntrack", "iptables -w -t raw -I PREROUTING -i up0 -j NOTRACK",
			"iptables -w -t raw -D PREROUTING -i up0 -j NOTRACK", "reply", "between up0 and",
		},
		{
			"NAT has a stale address", "iptables -w -t nat -I POSTROUTING -o up0 -j SNAT --to 192.0.2.99",
			"iptables -w -t nat -D POSTROUTING -o up0 -j SNAT --to 192.0.2.99", "nat", "192.0.2.99",
		},
		{
			"a kill switch", "ip rule add pref 900 iif $LINK blackhole", "ip rule del pref 900",
			"host", "the kernel has no route",
		},
		{
			"the default route is gone", "ip route del default", "ip route add default via " + netlab.InternetAddr,
			"host", "route",
		},
		{
			"a firewall in the namespace", "inside " + fmt.Sprintf(nftChain, "forward", "iifname eth0 drop"),
			"inside " + nftUndo, "namespace", "between eth0 and",
		},
		{
			"a rule passes only first packets", fmt.Sprintf(nftChain, "forward", "oifname up0 ct state established drop"),
			nftUndo, "host", "nft inet other c",
		},
		{
			"a dead proxy has left its redirection", "iptables -w -t nat -I PREROUTING -s $ADDRESS -p tcp -j REDIRECT",
			"iptables -w -t nat -D PREROUTING -s $ADDRESS -p tcp -j REDIRECT", "host", "-j REDIRECT",
		},
		{
			"a rule drops DNS", fmt.Sprintf(nftChain, "forward", "udp dport 53 drop"), nftUndo,
			"dns", "nft inet other c",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, from := logSince(t, n, 0)
			shell(t, w, c.damage)
			stop := node.KeepTrying(t, w.Namespace, cmp.Or(targets[c.name], far+":8080"))
			awaitOutage(t, n, w, c.step)
			gauge := `mknet_probe_failed_endpoints{step="` + c.step + `"}`
			if have := n.Metric(t, gauge); have != 1 {
				t.Errorf("%s is %v, want 1", gauge, have)
			}
			said, _ := logSince(t, n, from)
			netlab.Contains(t, said, "the probe of an endpoint fails", c.words)
			netlab.Contains(t, strings.Join(n.Doctor(t, "probe"), "\n"), "child", "step "+c.step, c.words)
			if c.step == "namespace" {
				n.WantTrace(t, "child", netlab.InternetAddr, "no: ", "namespace of")
			}
			netlab.Must(t, w.CNI(t, n, "CHECK")) // or a runtime would replace the pod

			stop()
			shell(t, w, c.undo)
			netlab.MustConnect(t, w.Namespace, far+":8080")
			awaitOutage(t, n, w, "")
		})
	}
	n.DoctorSilent(t)
}

func TestProbePassesAGuestsNamespace(t *testing.T) {
	n := node.NewDual(t, quickAudit)
	for _, c := range []struct{ kind, family string }{{"tap", "ip"}, {"netdev", "ip6"}, {"clone", "ip"}} {
		w := n.BootWorkload(t, c.kind, c.kind, nil)
		shell(t, w, "inside nft 'table "+c.family+" other { chain c { type filter hook forward priority 0; policy drop; }; }'")
		awaitOutage(t, n, w, "namespace")
		shell(t, w, "inside nft add rule "+c.family+" other c iifname $OWN accept")
		awaitOutage(t, n, w, "")
	}
}

func TestProbeFindsAnOutageThatIsOlderThanTheEndpoint(t *testing.T) {
	n := node.New(t, quickAudit)
	netlab.Shell(t, "ip rule add pref 900 unreachable")
	defer netlab.Shell(t, "ip rule del pref 900")
	w := n.BootWorkload(t, "multikernel", "child", nil)
	node.KeepTrying(t, w.Namespace, "192.0.2.7:443")
	awaitOutage(t, n, w, "host")
}

func TestOwnObjectsComeBack(t *testing.T) {
	n := node.NewDual(t, quickAudit)
	for _, kind := range []string{"multikernel", "tap"} {
		w := n.BootWorkload(t, kind, kind, nil)
		for _, damage := range []string{
			"ip link add br0 up type bridge; ip link set $LINK master br0",
			"inside ip rule flush; inside ip -6 rule flush",
			"inside ip rule del pref 0",
			"ip link set $LINK address 02:11:22:33:44:55",
			"inside ip link set $PEER address 02:11:22:33:44:66",
			"tc qdisc add dev $LINK root pfifo limit 0",
			"inside tc qdisc add dev $OWN root pfifo limit 0",
			"inside ip route flush table all; inside ip -6 route flush table all",
		} {
			t.Run(kind+"/"+damage, func(t *testing.T) {
				shell(t, w, damage)
				netlab.Eventually(t, node.Patience, func() error { return online(w) })
				n.AwaitRepair(t)
			})
		}
		netlab.Run(t, "ip", "link", "del", "br0")
	}
	n.DoctorSilent(t)
}

func TestNATJumpMovesBeforeAnAccept(t *testing.T) {
	for _, flavour := range []string{"nft", "legacy"} {
		t.Run(flavour, func(t *testing.T) {
			if flavour == "legacy" {
				netlab.UseLegacy(t)
			}
			n := node.NewDual(t, quickAudit)
			w := n.BootWorkload(t, "multikernel", "child", nil)
			rules := "iptables -w -t nat $0 POSTROUTING -o up0 -j ACCEPT; iptables -w -t nat $0 POSTROUTING -d 192.0.2.0/24 -j ACCEPT"
			netlab.Run(t, "sh", "-ec", rules, "-I")
			defer netlab.Run(t, "sh", "-ec", rules, "-D")
			netlab.Eventually(t, node.Patience, func() error {
				have := netlab.Run(t, "iptables", "-w", "-t", "nat", "-S", "POSTROUTING")
				if !strings.Contains(have, "192.0.2.0/24 -j ACCEPT\n-A POSTROUTING -j MKNET-POST\n-A POSTROUTING -o up0") {
					return errors.New("the jump is not between the exemption and the accept:\n" + have)
				}
				return nil
			})
			if _, server := n.Connect(t, w); !strings.HasPrefix(server.RemoteAddr().String(), netlab.HostAddr+":") {
				t.Errorf("the server sees %s", server.RemoteAddr())
			}
		})
	}
}

func TestProbeFindsAStoppedDNSProxy(t *testing.T) {
	n := node.New(t, quickAudit)
	proxy := n.StartNames(t)
	w := n.BootWorkload(t, "multikernel", "child", nil)
	netlab.Run(t, n.Daemon, "policy", "allow", "child", "ok.test", "--config", n.Config)
	wantNoAlarm(t, n)
	if flows := n.FlowsOf(t, "child"); len(flows) > 0 {
		t.Errorf("the probe has left flow records: %+v", flows)
	}
	netlab.Must(t, proxy.Stop())
	node.KeepTrying(t, w.Namespace, node.DNSServer)
	awaitOutage(t, n, w, "dns")
	n.StartNames(t)
	awaitOutage(t, n, w, "")
}

// All these endpoints work as they are meant to. None of them, and no other machine, may notice the probe.
func TestProbeIsSilentAndInvisible(t *testing.T) {
	n := node.NewDual(t, quickAudit, "flows: {record: all}")
	var all []*node.Workload
	for _, kind := range node.Kinds() {
		all = append(all, n.BootWorkload(t, kind, kind, nil))
	}
	all = append(all,
		n.BootWorkload(t, "veth", "routed", node.Keys{"ipMasq": false}),
		n.BootWorkload(t, "multikernel", "slow", node.Keys{"runtimeConfig": node.Keys{"bandwidth": node.Keys{
			"egressRate": 1000, "egressBurst": 16000, "ingressRate": 1000, "ingressBurst": 16000,
		}}}))
	n.AddWorkload(t, "multikernel", "parked", nil)
	n.AddWorkload(t, "tap", "unplugged", nil)
	cut := n.BootWorkload(t, "multikernel", "cut", nil)
	n.ApplyPolicy(t, node.Document("NetworkACL", "cut", "{ingress: [{priority: 1, action: deny}], egress: [{priority: 1, action: deny}]}")+
		node.Document("Attachment", "cut", "{networkACLRef: {name: cut}, subnets: ["+cut.Addr()+"/32]}"))

	const count = `nft "add table inet seen; add chain inet seen c { type filter hook prerouting priority -500; };
		add rule inet seen c meta l4proto { tcp, udp } th dport != { 67, 68, 546, 547 } counter"`
	watched := []*netlab.Namespace{n.Internet, cut.Namespace}
	for _, w := range all {
		watched = append(watched, w.Namespace)
	}
	for _, ns := range watched {
		ns.Run(t, "sh", "-ec", count)
	}
	traffic := func() (text string) {
		for _, ep := range n.List(t) {
			if ep.Mode.HasShim() { // the others send neighbour discovery
				totals, err := n.Client(t).Usage(t.Context(), ep.Generation) // Activity has a gateway's packets late
				netlab.Must(t, err)
				text += fmt.Sprintf("%s %+v\n", ep.Attachment, totals)
			}
		}
		return text
	}
	wantNoAlarm(t, n) // meanwhile the new links end their MLD reports, which are traffic too
	before := traffic()
	wantNoAlarm(t, n)
	if after := traffic(); after != before {
		t.Errorf("the counters have moved from\n%sto\n%s", before, after)
	}
	for _, ns := range watched {
		netlab.Contains(t, ns.Run(t, "nft", "list", "table", "inet", "seen"), "packets 0 ")
		ns.Run(t, "nft", "delete", "table", "inet", "seen")
	}
	for _, w := range append(all, cut) {
		for _, flow := range n.FlowsOf(t, w.Endpoint.ContainerID) {
			if text := fmt.Sprintf("%+v", flow); strings.Contains(text, "443") || strings.Contains(text, netlab.InternetAddr) {
				t.Errorf("the probe has left a flow record: %s", text)
			}
		}
	}
	// The probe does run for each of them, once they need the way.
	netlab.Run(t, "iptables", "-w", "-I", "FORWARD", "-i", "up0", "-j", "DROP")
	defer netlab.Run(t, "iptables", "-w", "-D", "FORWARD", "-i", "up0", "-j", "DROP")
	for _, w := range all {
		node.KeepTrying(t, w.Namespace, netlab.At(netlab.InternetAddr, 9))
	}
	for _, w := range all {
		awaitOutage(t, n, w, "reply")
	}
}

func TestProbeAcceptsTheHostsSettings(t *testing.T) {
	t.Run("the key egress closes the default route", func(t *testing.T) {
		netlab.Clean(t)
		netlab.Shell(t, "ip link add lan0 up type bridge; ip address add 192.0.2.1/24 dev lan0")
		t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", "lan0") })
		n := node.Beside(t, quickAudit, "egress: lan0")
		n.Start(t)
		node.KeepTrying(t, n.BootWorkload(t, "multikernel", "child", nil).Namespace, "203.0.113.9:443")
		wantNoAlarm(t, n)
	})
	t.Run("the endpoint has used up connectionLimit", func(t *testing.T) {
		n := node.New(t, quickAudit, node.PodPool, "connectionLimit: 100")
		w := n.BootWorkload(t, "veth", "pod", nil)
		w.BeginFlows(t, 150, netip.MustParseAddrPort(netlab.At(netlab.InternetAddr, 9)))
		netlab.MustNotPing(t, w.Namespace, netlab.InternetAddr)
		node.KeepTrying(t, w.Namespace, netlab.At(netlab.InternetAddr, 9))
		wantNoAlarm(t, n)
	})
	t.Run("a firewall refuses bogons", func(t *testing.T) {
		n := node.NewDual(t, quickAudit)
		const rules = "iptables -w $0 FORWARD -d 203.0.113.0/24 -j DROP; ip6tables -w $0 FORWARD -d 3fff::/20 -j REJECT"
		netlab.Shell(t, rules, "-I")
		defer netlab.Shell(t, rules, "-D")
		n.AddWorkload(t, "multikernel", "child", nil)
		wantNoAlarm(t, n)
	})
	t.Run("a firewall allows few peers, IPv6 has no NAT, and a route refuses bogons", func(t *testing.T) {
		netlab.Shell(t, "ip route add unreachable 3fff::/20")
		defer netlab.Shell(t, "ip route del unreachable 3fff::/20")
		n := node.NewDual(t, quickAudit, "masquerade6: false", "probePeers: [192.0.2.7:80]")
		netlab.Shell(t, "iptables -w -I FORWARD -p tcp --dport 443 -j DROP")
		defer netlab.Shell(t, "iptables -w -D FORWARD -p tcp --dport 443 -j DROP")
		n.AddWorkload(t, "multikernel", "child", nil)
		wantNoAlarm(t, n)
	})
}

func TestTraceAsksTheEndpointsOwnDNSServer(t *testing.T) {
	n := node.New(t)
	netlab.ServeDNS(t, n.Internet, node.DNSServer,
		netlab.DNSZone(60, func(string) []string { return []string{"192.0.2.7"} }))
	n.BootWorkload(t, "multikernel", "child", nil)
	n.WantTrace(t, "child", "ok.test:80", "its DNS server "+netlab.InternetAddr+" has looked it up")
	netlab.Run(t, n.Daemon, "policy", "deny", "child", netlab.InternetAddr+"/32", "--config", n.Config)
	n.WantTrace(t, "child", "ok.test:80", "no: ", "cannot resolve the name")
	netlab.Contains(t, strings.Join(n.Doctor(t, "probe"), "\n"), "denies its DNS server", "nothing if you want that")
}

func TestDoctorShowsAFailedRepair(t *testing.T) {
	n := node.New(t, quickAudit)
	w := n.BootWorkload(t, "multikernel", "child", nil)
	shell(t, w, "ip route add default via "+netlab.InternetAddr+" table 77; ip rule add pref 50 to $ADDRESS lookup 77")
	n.DoctorNames(t, "repair has failed", "table 77", "ip rule")
	shell(t, w, "ip rule del pref 50; ip route flush table 77")
	n.AwaitRepair(t)
	n.Connect(t, w)
}

func TestReadyFailsIfEachAddWould(t *testing.T) {
	n := node.NewDual(t)
	const disable = "sysctl -w net.ipv6.conf.all.disable_ipv6=$0 net.ipv6.conf.default.disable_ipv6=$0"
	netlab.Run(t, "sh", "-ec", disable, "1")
	defer netlab.Run(t, "sh", "-ec", disable, "0")
	netlab.Contains(t, n.Command("ready"), "not ready", "IPv6 is disabled")
	for _, mode := range []string{"multikernel", "veth"} {
		_, err := n.CNI(t, node.Call{Verb: "STATUS", Config: node.Keys{"mode": mode}})
		netlab.Contains(t, fmt.Sprint(err), "IPv6 is disabled")
	}
}

func TestTraceSaysYesOnlyAfterSuccess(t *testing.T) {
	n := node.New(t)
	n.BootWorkload(t, "multikernel", "child", nil)
	open := netlab.ServeTCP(t, n.Internet, netlab.At(netlab.InternetAddr, 8080))
	n.WantTrace(t, "child", open, "yes: ")
	n.WantTrace(t, "child", netlab.At(netlab.InternetAddr, 9), "allowed: ", "connection refused")
	netlab.Run(t, "iptables", "-w", "-t", "raw", "-I", "PREROUTING", "-i", "up0", "-j", "NOTRACK")
	defer netlab.Run(t, "iptables", "-w", "-t", "raw", "-D", "PREROUTING", "-i", "up0", "-j", "NOTRACK")
	if said := n.Command("trace", "child", open); strings.HasPrefix(said, "yes") {
		t.Errorf("the child gets no reply, but trace says:\n%s", said)
	}
}
