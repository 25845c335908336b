package access

import (
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

var (
	nftChain    = regexp.MustCompile(`(?s)\tchain (\S+) \{[^\n]*\n(.*?)\n\t\}`)
	ruleHandle  = regexp.MustCompile(`# handle (\d+)`)
	nftCount    = regexp.MustCompile(`counter packets [1-9]\d* bytes \d+ comment "(planted [^"]+)"`)
	iptablesHit = regexp.MustCompile(`(?m)^\[[1-9]\d*:\d+\] .*"(planted [^"]+)"`)
)

// plantCounters counts TCP behind the first rule of each base chain, and at the top of each other chain. The chains of
// iptables' table nat, which cannot see a packet's incoming link, get none.
func plantCounters(t *testing.T, f netlab.Family) {
	table := f.Pick("ip", "ip6") + " mknet "
	var script strings.Builder
	for _, chain := range nftChain.FindAllStringSubmatch(netlab.Run(t, "nft", "-a", "list table "+table), -1) {
		name, handles := chain[1], ruleHandle.FindAllStringSubmatch(chain[2], -1)
		counter := fmt.Sprintf(`meta l4proto tcp counter comment "planted %s"`, name)
		if !strings.Contains(chain[2], " hook ") {
			fmt.Fprintln(&script, "insert rule", table, name, counter)
		} else if len(handles) > 1 {
			fmt.Fprintln(&script, "add rule", table, name, "position", handles[0][1], counter)
		}
	}
	netlab.Run(t, "nft", "-f", netlab.WriteFile(t, script.String()))
	for _, place := range []string{
		"raw MKNET-PRE 2", "filter MKNET-PASS 1", "filter MKNET-FWD 1", "security MKNET-IN 1", "security MKNET-FROM 2",
	} {
		at := strings.Fields(place)
		f.Run(t, nil, "iptables", "-t", at[0], "-I", at[1], at[2], "-p", "tcp",
			"-m", "comment", "--comment", "planted "+at[1])
	}
}

// reachedCounters names the chains in which a planted counter has seen a packet.
func reachedCounters(t *testing.T, f netlab.Family) (chains string) {
	inNft := nftCount.FindAllStringSubmatch(netlab.Run(t, "nft", "list table "+f.Pick("ip", "ip6")+" mknet"), -1)
	inIptables := iptablesHit.FindAllStringSubmatch(netlab.Run(t, f.Pick("iptables", "ip6tables")+"-save", "-c"), -1)
	for _, found := range append(inNft, inIptables...) {
		chains += found[1] + "; "
	}
	return chains
}

// The host's own connections and those that it routes for others pay for one rule in each chain.
func TestOthersLeaveAtTheFirstRule(t *testing.T) {
	n := node.NewDual(t)
	n.StartNames(t)
	entries := []string{"example.org", netlab.InternetAddr + ":*", "[" + netlab.InternetAddr6 + "]:*"}
	pod := n.BootWorkload(t, "veth", "listed", node.Keys{"list": node.Keys{"entries": entries}})
	lan := netlab.New(t)
	netlab.Run(t, "ip", "link", "add", "lan0", "up", "type", "veth", "peer", "name", "eth0", "netns", lan.Name)
	defer netlab.Run(t, "ip", "link", "del", "lan0")
	lan.Run(t, "ip", "link", "set", "eth0", "up")
	n.Pause(t) // it would remove the counters
	defer n.AwaitRepair(t)
	defer n.Signal(syscall.SIGCONT)
	netlab.Run(t, "sysctl", "-qw", "net.ipv4.conf.lan0.forwarding=1", "net.ipv6.conf.all.forwarding=1")
	for _, f := range netlab.Families {
		f.Run(t, nil, "ip", "addr", "add", "10.55.0.1/24", "dev", "lan0")
		f.Run(t, lan, "ip", "addr", "add", "10.55.0.2/24", "dev", "eth0")
		f.Run(t, lan, "ip", "route", "add", "default", "via", "10.55.0.1")
		f.Run(t, n.Internet, "ip", "route", "add", "10.55.0.0/24", "via", netlab.HostAddr)
		f.Run(t, nil, "iptables", "-t", "security", "-F", "MKNET-ROUTE") // as on a host that was a router before
		plantCounters(t, f)

		server := netlab.ServeTCP(t, n.Internet, netlab.At(f.Internet, 7000))
		onHost := netlab.ServeTCP(t, nil, netlab.At(f.Host, 7000))
		netlab.MustConnect(t, nil, server)
		netlab.MustConnect(t, nil, onHost)
		netlab.MustConnect(t, n.Internet, onHost)
		netlab.MustConnect(t, lan, server)
		if chains := reachedCounters(t, f); chains != "" {
			t.Errorf("%s: packets of no endpoint pass the first rule of: %s", f, chains)
		}

		netlab.MustConnect(t, pod.Namespace, server)
		netlab.Contains(t, reachedCounters(t, f),
			"dns-query;", "tls-forward;", "planted forward;", "MKNET-PRE;", "MKNET-FROM;")
	}
}

// These packets of endpoints look like those of others to a careless first rule, or skip the hooks of NAT.
func TestShortPathSkipsNoGuard(t *testing.T) {
	const metadata, service = "203.0.113.80", "203.0.113.81"
	n := node.NewDual(t, "metadataAddresses: ["+metadata+", '"+netlab.IPv6.Say(metadata)+"']")
	strict := n.BootWorkload(t, "veth", "strict", node.Keys{"hostAccess": "deny"})
	web := n.BootWorkload(t, "veth", "web", nil)
	n.Confine(t, "web", "ingress: [{protocol: tcp, ports: [{port: 80}]}]")
	n.Pause(t)
	defer n.AwaitRepair(t)
	defer n.Signal(syscall.SIGCONT)
	var datagrams forbidden
	defer datagrams.end(t)
	for _, f := range netlab.Families {
		iptables := func(line string) { netlab.Shell(t, f.Pick("iptables ", "ip6tables ")+line) }
		datagrams.watch(t, web.Namespace, f.Say("0.0.0.0"))
		datagrams.watch(t, n.Internet, f.Say("0.0.0.0"))
		f.Run(t, n.Internet, "ip", "addr", "add", metadata, "dev", "lo")

		// After DNAT, OUTPUT still shows the uplink as the outgoing link.
		iptables("-t nat -A OUTPUT -d " + f.Say(service) + " -j DNAT --to " + web.AddrIn(f))
		defer iptables("-t nat -F OUTPUT")
		netlab.ServeTCP(t, web.Namespace, netlab.At(web.AddrIn(f), 80))
		netlab.MustConnect(t, nil, netlab.At(f.Say(service), 80))
		datagrams.add(t, f, "host", nil, []string{f.Say(service)})

		iptables("-F")
		iptables("-t security -F")
		for _, rule := range []string{"raw %s -j CT --notrack", "nat %s -j DNAT --to " + f.Internet} {
			match := "PREROUTING -d " + f.Say(metadata)
			iptables("-t " + fmt.Sprintf(rule, "-I "+match))
			datagrams.add(t, f, "strict pod", strict.Namespace, []string{f.Say(metadata)})
			datagrams.send("with " + fmt.Sprintf(rule, match))
			netlab.MustPing(t, strict.Namespace, f.Internet)
			iptables("-t " + fmt.Sprintf(rule, "-D "+match))
		}

		// Of two NAT chains with one priority, the newer runs first.
		ip := f.Pick("ip", "ip6")
		netlab.Run(t, "nft", fmt.Sprintf("table %[1]s own { chain first { type nat hook prerouting priority -199; "+
			"%[1]s daddr %s meta l4proto { tcp, udp } dnat to %s; }; }",
			ip, f.Say(metadata), netlab.At(f.Internet, 7000)))
		datagrams.add(t, f, "strict pod", strict.Namespace, []string{f.Say(metadata)})
		datagrams.send("with the first DNAT")
		netlab.ServeTCP(t, n.Internet, netlab.At(f.Internet, 7000))
		netlab.MustConnect(t, strict.Namespace, netlab.At(f.Say(metadata), 53))
		netlab.Run(t, "nft", "delete table "+ip+" own")
	}
}
