package alerts

import (
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	dns "golang.org/x/net/dns/dnsmessage"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
)

const (
	smallPool = "pools: [{name: pods, prefix: 10.91.0.0/29}]" // five addresses
	allowList = "{egressDefault: reject, egress: [{to: [{domain: site.test}], protocol: tcp, ports: [{port: 80}]}]}"
)

func boot(t *testing.T, n *node.Node, name string) *node.Child {
	return n.Boot(t, n.Add(t, name, netlab.New(t), "eth0"), "1")
}

// bootWithList starts a child that needs the DNS proxy.
func bootWithList(t *testing.T, n *node.Node) *node.Child {
	child := boot(t, n, "listed")
	n.Confine(t, "listed", allowList)
	return child
}

// joinNetwork gives the host an address in another network.
func joinNetwork(t *testing.T, address string) {
	netlab.Veth(t, netlab.End{Link: "vpn0", Addr: address}, netlab.End{NS: netlab.New(t), Link: "vpn1"})
}

func mustRefuse(t *testing.T, n *node.Node, mode string) {
	t.Helper()
	call := node.Call{Verb: "ADD", ContainerID: "refused", Netns: netlab.New(t).Path(), IfName: "eth0"}
	call.Config = node.Keys{"mode": mode}
	if _, err := n.CNI(t, call); err == nil {
		t.Fatalf("an ADD in the mode %s succeeds", mode)
	}
}

// losses each do some damage to a healthy host, and return a scrape that shows it.
var losses = []struct {
	name   string
	want   []string
	damage func(*testing.T, *node.Node) scrape
}{
	{"a dead mknetd", []string{"MknetDown"}, func(t *testing.T, n *node.Node) scrape {
		n.Kill(t)
		return down
	}},
	{"a network overlaps the pods", []string{"MknetPodsRefused"}, func(t *testing.T, n *node.Node) scrape {
		joinNetwork(t, "10.91.0.6/29")
		defer mustRefuse(t, n, "veth")
		return awaitScrape(t, n, "pod-pool")
	}},
	{"a full pool", []string{"MknetPodsRefused"}, func(t *testing.T, n *node.Node) scrape {
		for i := range 5 {
			n.AddPod(t, fmt.Sprint("pod", i), netlab.New(t))
		}
		mustRefuse(t, n, "veth")
		return scrapeOf(t, n)
	}},
	{"a network overlaps the children", []string{"MknetNotReady"}, func(t *testing.T, n *node.Node) scrape {
		joinNetwork(t, "172.30.200.1/16")
		defer mustRefuse(t, n, "multikernel")
		return awaitScrape(t, n, `code="pool-`)
	}},
	{"a disk that takes no record", []string{"MknetNotReady"}, func(t *testing.T, n *node.Node) scrape {
		netlab.Run(t, "prlimit", "--pid", strconv.Itoa(n.DaemonPID()), "--fsize=0:unlimited")
		defer netlab.Run(t, "prlimit", "--pid", strconv.Itoa(n.DaemonPID()), "--fsize=unlimited")
		mustRefuse(t, n, "veth")
		return scrapeOf(t, n)
	}},
	{"totals that cannot be saved", []string{"MknetUsageNotSaved"}, func(t *testing.T, n *node.Node) scrape {
		netlab.Run(t, "mkdir", "-p", n.Dir+"/state/usage.json/in-the-way")
		t.Cleanup(func() { netlab.Run(t, "rm", "-r", n.Dir+"/state/usage.json") })
		n.Connect(t, n.BootWorkload(t, "veth", "web", nil))
		return awaitScrape(t, n, "mknet_usage_unsaved_bool")
	}},
	{"a lost uplink", []string{"MknetNoUplink"}, func(t *testing.T, n *node.Node) scrape {
		netlab.Run(t, "ip", "route", "del", "default")
		defer netlab.Run(t, "ip", "route", "add", "default", "via", netlab.InternetAddr)
		return awaitScrape(t, n, "egress-missing")
	}},
	{"a deleted link", []string{"MknetDegraded"}, func(t *testing.T, n *node.Node) scrape {
		netlab.Run(t, "ip", "link", "del", n.AddPod(t, "pod", netlab.New(t)).HostLink)
		return awaitScrape(t, n, "mknet_degraded_endpoints")
	}},
	{"a foreign rule drops packets", []string{"MknetPacketsLost"}, func(t *testing.T, n *node.Node) scrape {
		child := boot(t, n, "blocked")
		netlab.Run(t, "nft", "table inet other { chain c { type filter hook forward priority 0; policy drop; }; }")
		defer netlab.Run(t, "nft", "delete", "table", "inet", "other")
		node.KeepTrying(t, child.Namespace, netlab.At(netlab.InternetAddr, 9))
		lost := awaitScrape(t, n, "mknet_probe_failed_endpoints")
		if _, err := child.Try("ping", "-c1", "-W1", netlab.InternetAddr); err == nil {
			t.Error("the child is still online")
		}
		return lost
	}},
	{"a damaged record", []string{"MknetImpaired"}, func(t *testing.T, n *node.Node) scrape {
		ep := n.Add(t, "damaged", netlab.New(t), "eth0")
		n.Stop(t)
		netlab.Must(t, os.WriteFile(n.Dir+"/state/endpoints/"+ep.Generation.String()+".json", []byte("{"), 0o600))
		n.Start(t)
		damaged := scrapeOf(t, n)
		netlab.Run(t, n.Daemon, "delete", ep.Generation.String(), "--config", n.Config)
		return damaged
	}},
	{"a crashed runtime", []string{"MknetChildOffline"}, func(t *testing.T, n *node.Node) scrape {
		runtime, err := process.Start(n.Dir+"/runtime.log", exec.Command("sleep", "600"))
		netlab.Must(t, err)
		child := n.BootAlone(t, n.Add(t, "orphan", netlab.New(t), "eth0"), "1")
		child.StartShim(t, "--runtime-pid", strconv.Itoa(runtime.Process.Pid))
		child.WaitLink(t)
		runtime.Kill()
		offline := awaitScrape(t, n, "mknet_offline_endpoints")
		netlab.Contains(t, fmt.Sprint(n.Doctor(t, "children")), "start the runtime if it has crashed", "orphan")
		netlab.Must(t, n.Del(t, child.Endpoint))
		return offline
	}},
	{"a dead agent", []string{"MknetChildOffline"}, func(t *testing.T, n *node.Node) scrape {
		boot(t, n, "agentless").Agent.Kill()
		return awaitScrape(t, n, "mknet_offline_endpoints")
	}},
	{"a dead DNS proxy", []string{"MknetResolverDown"}, func(t *testing.T, n *node.Node) scrape {
		proxy := n.StartNames(t)
		bootWithList(t, n)
		awaitScrape(t, n, "mknet_resolver_up_bool")
		proxy.Kill()
		return scrapeOf(t, n)
	}},
}

func TestEachLossFiresItsAlert(t *testing.T) {
	for _, loss := range losses {
		t.Run(loss.name, func(t *testing.T) {
			n := node.New(t, smallPool, "auditInterval: 2s")
			healthy := scrapeOf(t, n)
			damaged := loss.damage(t, n)
			wantLasting(t, healthy, phase{scrape: damaged}, loss.want...)
			wantAlerts(t, "hosts", []phase{
				{scrape: healthy, lasts: time.Minute},
				{scrape: damaged, lasts: interval}, // this is too short to count
				{scrape: healthy, lasts: 20 * time.Minute},
			})
		})
	}
}

func TestDaemonThatHasNeverStarted(t *testing.T) {
	never := []phase{{scrape: down, lasts: 5 * time.Minute}}
	wantAlerts(t, "mknetd", never, "MknetDown")
	wantAlerts(t, "another-exporter", never)
}

func TestSilentDNSServerFiresItsAlert(t *testing.T) {
	n := node.New(t)
	n.StartNames(t) // no server listens where it asks
	child := bootWithList(t, n)
	healthy := awaitScrape(t, n, "mknet_resolver_up_bool")
	client := (&node.Workload{Namespace: child.Namespace}).Dial(t, "udp", node.DNSServer)
	node.WantRCode(t, client, "site.test", dns.RCodeServerFailure)
	failed := awaitScrape(t, n, `result="unanswered"`)
	growth := scrape{}
	for series, value := range failed {
		if strings.HasPrefix(series, "mknet_resolver_queries_total") {
			growth[series] = value - healthy[series]
		}
	}
	wantLasting(t, healthy, phase{scrape: failed, growth: growth}, "MknetLookupsUnanswered")
	wantLasting(t, healthy, phase{scrape: failed}) // one lost query is no outage
}

func TestEverydayLifeFiresNothing(t *testing.T) {
	n := node.New(t, smallPool, "quarantine: 1h", "auditInterval: 2s")
	idle := scrapeOf(t, n)
	wantNone := func(name string, s scrape) {
		t.Run(name, func(t *testing.T) { wantLasting(t, idle, phase{scrape: s}) })
	}
	wantNone("an idle host without a DNS proxy", idle)

	for i := range 6 {
		netlab.Must(t, n.Del(t, n.AddPod(t, fmt.Sprint("pod", i), netlab.New(t))))
	}
	wantNone("resting addresses", awaitScrape(t, n, `pool="pods",use="resting"`))

	netlab.ServeDNS(t, n.Internet, node.DNSServer, netlab.DNSZone(60, func(string) []string { return nil }))
	n.StartNames(t)
	online := bootWithList(t, n)
	_, _ = online.Try("ping", "-c1", "-W1", netlab.InternetAddr) // it is denied
	parked := boot(t, n, "parked")
	netlab.Must(t, parked.Shim.Stop())
	booting := n.BootAlone(t, n.Add(t, "booting", netlab.New(t), "eth0"), "1")
	booting.Agent.Kill()
	booting.StartShim(t)
	time.Sleep(20 * time.Second) // longer than a child that has booted may be offline
	whileBooting := scrapeOf(t, n)
	booting.StartAgent(t) // before promtool runs, because the shim gives up after a minute
	booting.WaitLink(t)
	wantNone("a confined, a parked and a booting child", whileBooting)

	before := scrapeOf(t, n)
	n.Stop(t)
	n.Start(t)
	t.Run("a restart", func(t *testing.T) {
		wantAlerts(t, "mknet", []phase{
			{scrape: before, lasts: 5 * time.Minute},
			{scrape: down, lasts: interval},
			{scrape: scrapeOf(t, n), lasts: lasting},
		})
	})
}
