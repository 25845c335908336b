package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

const probeChecks = "denials,nftables,routes,probe"

// blamed is a foreign rule or route that cuts off a child. doctor and trace must name it with words, and the command
// in doctor's advice must print shown.
type blamed struct {
	name               string
	family             netlab.Family
	make, words, shown string
}

func nftRule(table, kind, hook, rule string) string {
	return fmt.Sprintf("nft 'add table %s; add chain %[1]s c { type %s hook %s priority -150; }; "+
		"add rule %[1]s c counter comment \"DNAT\"; add rule %[1]s c %[4]s'", table, kind, hook, rule)
}

const removeTables = `for table in "ip site" "ip6 mknet-site" "inet mknet" "inet site" "ip mknet-shares-x"; do
	nft "add table $table; delete table $table"; done; nft "add chain ip nat c; delete chain ip nat c"`

// apply adds the rule until the test ends, and returns the command that deletes a rule of iptables or ip.
func (c blamed) apply(t *testing.T) (undo string) {
	netlab.Shell(t, c.make)
	undo = strings.NewReplacer(" -I ", " -D ", "rule add", "rule del", "route add", "route del").Replace(c.make)
	t.Cleanup(func() { netlab.Shell(t, "set +e; "+undo+"; set -e; "+removeTables) })
	return undo
}

func (c blamed) wantBlame(t *testing.T, n *node.Node, reason string) map[string]string {
	return c.wantFinding(t, n, probeChecks, reason)
}

// wantFinding waits for doctor's one finding, pastes its command, and returns the finding's arguments.
func (c blamed) wantFinding(t *testing.T, n *node.Node, checks, reason string) map[string]string {
	var found []struct {
		Reason, What, Do string
		Args             map[string]string
	}
	netlab.Eventually(t, node.Patience/3, func() error {
		out, _ := netlab.Try(n.Daemon, "doctor", "--config", n.Config, "-o", "json", "--check", checks)
		if json.Unmarshal([]byte(out), &found) != nil || len(found) == 0 {
			return errors.New("doctor finds nothing: " + out)
		}
		return nil
	})
	if len(found) != 1 || found[0].Reason != reason {
		t.Fatalf("doctor finds %q, want one finding with the reason %s", found, reason)
	}
	if !strings.Contains(found[0].What, c.words) {
		t.Errorf("%q lacks %q", found[0].What, c.words)
	}
	_, command, _ := strings.Cut(found[0].Do, "To see it: ")
	netlab.Contains(t, netlab.Run(t, "sh", "-ec", command), c.shown)
	return found[0].Args
}

func TestDoctorAndTraceBlameTheCause(t *testing.T) {
	t.Setenv("SUDO_UID", "")
	n := node.NewDual(t, "auditInterval: 0s")
	v4, v6 := netlab.IPv4, netlab.IPv6

	t.Run("requests expire at the first router", func(t *testing.T) {
		c := blamed{"", v6, "ip6tables -t mangle -I POSTROUTING -o up0 -j HL --hl-set 1", "--hl-set 1 (ttl)", "-j HL"}
		c.apply(t)
		c.wantBlame(t, n, "ttl-expires")
	})

	transparent := net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) {
			netlab.Must(t, unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_TRANSPARENT, 1))
		})
	}}
	proxy, err := transparent.Listen(t.Context(), "tcp4", ":3129")
	netlab.Must(t, err)
	defer proxy.Close()
	child := n.BootWorkload(t, "multikernel", "child", nil)
	servers := map[netlab.Family]string{}
	for _, f := range []netlab.Family{v4, v6} {
		servers[f] = netlab.ServeTCP(t, n.Internet, netlab.At(f.Internet, 8080))
	}
	const port, ofIPTables = "tcp dport 8080 ", " -I PREROUTING -p tcp --dport 8080 -j "
	const byMap = "dnat ip to tcp dport map { 8080 : " + netlab.HostAddr + " }"
	run := func(reason string, cases []blamed) {
		for _, c := range cases {
			t.Run(c.name, func(t *testing.T) {
				server := servers[c.family]
				undo := c.apply(t)
				stop := node.KeepTrying(t, child.Namespace, server)
				args := c.wantBlame(t, n, reason)
				said := n.Command("trace", "child", server)
				answer, _, _ := strings.Cut(said, "\n")
				if strings.HasPrefix(answer, "yes") || !strings.Contains(answer, c.words) {
					t.Errorf("trace must name %q in its first line:\n%s", c.words, said)
				}
				stop()
				if strings.HasPrefix(c.make, "nft") { // delete only the rule that doctor has named
					undo = fmt.Sprintf("nft delete rule %s %s %s %s", args["family"], args["table"], args["chain"], args["rule"])
				}
				netlab.Shell(t, undo)
				netlab.MustConnect(t, child.Namespace, server)
			})
		}
	}
	run("diverted", []blamed{
		{"redirect", v6, nftRule("ip6 mknet-site", "nat", "prerouting", port+"redirect to :9"), "(redirect)", "redirect to"},
		{"dnat by a map", v4, nftRule("inet mknet", "nat", "prerouting", byMap), "(dnat)", "dnat ip to"},
		{"nft in the table nat", v4, nftRule("ip nat", "nat", "prerouting", port+"redirect"), "(redirect)", "redirect"},
		{"tproxy", v4, nftRule("ip site", "filter", "prerouting", port+"tproxy to :3129"), "(tproxy)", "tproxy to"},
		{"TPROXY", v4, "iptables -t mangle" + ofIPTables + "TPROXY --on-port 9", "no transparent proxy", "-j TPROXY"},
		{"NETMAP", v4, "iptables -t nat" + ofIPTables + "NETMAP --to " + netlab.HostAddr, "(netmap)", "-j NETMAP"},
		{"legacy", v6, "ip6tables-legacy -t nat" + ofIPTables + "REDIRECT", "-j REDIRECT (counted", "REDIRECT"},
	})
	run("ttl-expires", []blamed{
		{"ttl", v4, nftRule("ip site", "filter", "forward", "ip ttl set 1"), "(ttl)", "ttl set 1"},
		{"hop limit", v6, nftRule("inet site", "filter", "prerouting", port+"ip6 hoplimit set 1"), "(ttl)", "hoplimit set"},
		{"TTL of replies", v4, "iptables -t mangle -I PREROUTING -i up0 -j TTL --ttl-set 2", "2 (ttl)", "-j TTL"},
	})
	run("no-route-back", []blamed{
		{"blackhole", v4, "ip rule add pref 50 to 172.30.0.0/16 blackhole", "routing rule 50 (blackhole)", "blackhole"},
	})
	run("no-route", []blamed{
		{"unreachable", v6, "ip -6 rule add pref 50 to " + v6.Internet + " unreachable", "50 (unreachable)", "unreachable"},
		{"one port", v4, "ip rule add pref 51 ipproto tcp dport 8080 prohibit", "rule 51 (prohibit)", "dport 8080"},
		{"replies", v4, "ip rule add pref 52 iif up0 blackhole", "routing rule 52 (blackhole)", "iif up0"},
		{
			"a kill switch behind rules that do not apply", v4,
			`ip route add blackhole default table 78; ip route add throw default table 79; ip rule add pref 200 l3mdev
			ip rule add pref 201 fwmark 2/2 prohibit; ip rule add pref 202 lookup 79; ip rule add pref 204 unreachable
			ip rule add pref 205 not iif lo lookup 78; ip rule add pref 206 lookup main; ip rule add pref 203 goto 205`,
			"route blackhole default table 78, by routing rule 205", "lookup 78",
		},
	})
	t.Run("tproxy without a listener", func(t *testing.T) {
		netlab.Shell(t, nftRule("inet site", "filter", "prerouting", port+"meta mark set 1 tproxy ip to :9"))
		defer netlab.Shell(t, removeTables)
		const local = "ip rule add pref 60 fwmark 1 lookup 100; ip route add local default dev lo table 100"
		c := blamed{"", v4, local, "route local default dev lo table 100, by routing rule 60", "fwmark 0x1"}
		undo := c.apply(t)
		stop := node.KeepTrying(t, child.Namespace, servers[v4])
		c.wantBlame(t, n, "diverted")
		netlab.Contains(t, n.Command("trace", "child", servers[v4]), c.words)
		stop()
		netlab.Shell(t, undo)
		netlab.MustConnect(t, child.Namespace, servers[v4])
	})
	for _, c := range []blamed{
		{"rule", v4, "ip rule add pref 50 to " + child.Addr() + " blackhole", "routing rule 50 (blackhole)", "50:"},
		{"route", v6, "ip -6 route add prohibit " + child.AddrIn(v6) + " metric 1", "route prohibit", "prohibit"},
	} {
		t.Run("a "+c.name+" hides the route of one endpoint", func(t *testing.T) {
			c.apply(t)
			c.wantFinding(t, n, "objects", "hidden-route")
		})
	}

	t.Run("a TTL that is high enough", func(t *testing.T) {
		netlab.Shell(t, nftRule("ip site", "filter", "forward", "ip ttl set 2"))
		defer netlab.Shell(t, removeTables)
		netlab.MustConnect(t, child.Namespace, servers[v4])
		wantFinding(t, n, probeChecks)
		n.WantTrace(t, "child", servers[v4], "yes: ")
	})

	t.Run("names and comments decide nothing", func(t *testing.T) {
		netlab.Shell(t, `iptables -t mangle -I PREROUTING -m comment --comment "before -j DNAT --to x"
			iptables-legacy -I FORWARD -m comment --comment "no -j DROP here"
			nft 'table ip mknet-shares-x { chain MKNET-IN { type filter hook forward priority 0; policy drop; }; }'`)
		defer netlab.Shell(t, "iptables -t mangle -F PREROUTING; iptables-legacy -F; "+removeTables)
		follow(t, n, probeChecks, "nft ip mknet-shares-x MKNET-IN: policy (drop)", "for now: ")
		netlab.MustConnect(t, child.Namespace, servers[v4])
		n.WantTrace(t, "child", servers[v4], "yes: ")
	})

	t.Run("a table with a blackhole gives one finding", func(t *testing.T) {
		netlab.Shell(t, "ip route add blackhole default table 77; ip rule add pref 50 to 172.30.0.0/16 lookup 77")
		defer netlab.Shell(t, "ip rule del pref 50; ip route flush table 77")
		found := n.Doctor(t)
		if len(found) != 1 || !strings.Contains(found[0], "routing rule") {
			t.Errorf("doctor finds %q, want one finding about a routing rule", found)
		}
	})
}
