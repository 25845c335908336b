package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// printedCommands returns the commands of `mknetd endpoints NAME`, as a user would copy them.
func printedCommands(t *testing.T, n *node.Node, name string) (commands []string) {
	t.Helper()
	summary := netlab.Output(t, n.Daemon, "endpoints", name, "--config", n.Config)
	netlab.Must(t, yaml.Unmarshal([]byte(summary), new(map[string]any)))
	_, block, _ := strings.Cut(summary, "\ninspect: |\n")
	for line := range strings.Lines(block) {
		if !strings.HasPrefix(line, "  #") {
			commands = append(commands, strings.TrimSpace(line))
		}
	}
	return commands
}

// promise is an object that one of the commands must show.
type promise struct {
	command string // a pattern
	shows   string // a pattern; its group is a counter that the traffic must move
}

// promisesFor lists all objects of an endpoint. The addresses and names come from its record.
func promisesFor(ep endpoint.Endpoint) []promise {
	const inside = `^(ip -n \S+|nsenter .* ip) `
	link := func(where, name string) promise {
		return promise{where + `-s addr show dev ` + name + `$`, `(?s)^\d+: ` + name + `[@:].*RX:[^\n]*\s+\d+ +(\d+)`}
	}
	all := []promise{link(`^ip `, ep.HostLink), link(inside, ep.PeerLink)}
	if ep.Mode.IsChild() {
		all = append(all, link(inside, ep.ChildLink()))
	}
	if ep.Mode.Wiring() == endpoint.ByDevice {
		all = append(all, link(`^ip `, ep.Device.Name), link(`^ip `, ep.ChildLink()))
	}
	for _, f := range netlab.Families {
		if ep.IP(f.Family).IsZero() {
			continue
		}
		addr, six := regexp.QuoteMeta(f.Of(ep)), f.Pick("", "-6 ")
		chain := func(table, name, shows string) promise {
			return promise{`^` + f.Pick("iptables", "ip6tables") + `\S* -t ` + table + ` -v -S ` + name + `$`, shows}
		}
		all = append(all,
			promise{`^ip ` + six + `route show`, `^` + addr + ` .*dev ` + ep.HostLink},
			promise{`^ip ` + six + `rule show`, `^100:.* lookup main`},
			promise{inside + six + `route show$`, `default via \S+ dev ` + ep.PeerLink},
			chain("filter", "MKNET-PASS", `MKNET-PASS -m comment .*not the verdict. The table security and eBPF.* -c (\d+)`),
			chain("raw", "MKNET-PRE", `rpfilter --invert .*-j DROP`),
			chain("security", "MKNET-NEW", `--ctstate INVALID .*-j DROP`),
			chain("security", "MKNET-FROM", `-c (\d+) \d+ -j MKNET-NEW`),
			chain("security", "MKNET-IN", `(?s)-p \S*icmp .*-c (\d+) .*verdict: with hostAccess deny`))
		if ep.Guest.IsClone() {
			all = append(all, chain("nat", "MKNET-RANDOM", `-p tcp .*--random-fully`))
		} else {
			all = append(all, chain("nat", "MKNET-MASQUERADE", `-p tcp .*--sport 10000:65535 .*-c (\d+)`))
		}
		if ep.Mode.IsPod() {
			all = append(all, chain("nat", "MKNET-POST", `--src-type LOCAL .*-c (\d+)`))
			continue
		}
		all = append(all,
			promise{inside + six + `rule show$`, `iif ` + ep.ChildLink() + ` lookup 7300`},
			promise{inside + six + `route show table 7300$`, `default via \S+ dev ` + ep.PeerLink},
			chain("filter", `MKNET-FWD-\w\w`, `-i `+ep.HostLink+` .*-c (\d+)`),
			chain("filter", ep.Chain, `(?s)! -s `+addr+`/.*-c (\d+)`),
			chain("security", "MKNET-TO", `verdict: a child accepts.*-j DROP`),
			chain("nat", `MKNET-POST-\S+`, `-s `+addr+`/.*-c (\d+)`))
	}
	return all
}

// run runs the one command that fits, and returns the counter, or -1 if the object has none.
func (p promise) run(t *testing.T, commands []string) int {
	t.Helper()
	for _, command := range commands {
		if !regexp.MustCompile(p.command).MatchString(command) {
			continue
		}
		out := netlab.Output(t, "sh", "-c", command)
		match := regexp.MustCompile(p.shows).FindStringSubmatch(out)
		if match == nil {
			t.Fatalf("%s does not show %s:\n%s", command, p.shows, out)
		}
		if len(match) == 1 {
			return -1
		}
		count, err := strconv.Atoi(match[1])
		netlab.Must(t, err)
		return count
	}
	t.Fatalf("no command fits %s:\n%s", p.command, strings.Join(commands, "\n"))
	return 0
}

// checkCommands runs every printed command before and after the workload sends packets.
func checkCommands(t *testing.T, n *node.Node, w *node.Workload) {
	t.Helper()
	commands := printedCommands(t, n, w.Endpoint.ContainerID)
	promises := promisesFor(w.Endpoint)
	if len(commands) != len(promises) {
		t.Fatalf("want %d commands, got:\n%s", len(promises), strings.Join(commands, "\n"))
	}
	var before []int
	for _, p := range promises {
		before = append(before, p.run(t, commands))
	}
	for _, f := range netlab.Families {
		if !w.Endpoint.IP(f.Family).IsZero() {
			client, _ := n.ConnectIn(t, w, f)
			client.Close()
			netlab.MustPing(t, w.Namespace, f.Host)
		}
	}
	for i, p := range promises {
		if before[i] >= 0 && p.run(t, commands) <= before[i] {
			t.Errorf("%s: the counter in %s stays at %d", p.command, p.shows, before[i])
		}
	}
}

func testPrintedCommandsShowEachKindOfEndpoint(t *testing.T, n *node.Node) {
	for _, kind := range node.Kinds() {
		n.Run(t, kind, func(t *testing.T) {
			checkCommands(t, n, n.BootWorkload(t, kind, "web", node.Keys{"hostAccess": "deny"}))
		})
	}
}

// The chain of a child accepts a packet for its sibling. The printed commands show the rule that drops it.
func testPrintedCommandsShowTheVerdict(t *testing.T, n *node.Node) {
	web, db := n.BootWorkload(t, "multikernel", "web", nil), n.BootWorkload(t, "tap", "db", nil)
	commands := printedCommands(t, n, "web")
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		drop := promise{`^` + f.Pick("iptables", "ip6tables") + ` .*MKNET-TO$`, `verdict: .*-c (\d+) \d+ -j DROP`}
		before := drop.run(t, commands)
		netlab.MustNotPing(t, web.Namespace, db.AddrIn(f))
		if drop.run(t, commands) <= before {
			t.Error("the rule with the verdict has not counted the packet")
		}
	})
}

// Plain iptables would show empty tables here.
func TestPrintedCommandsUseTheBackEndOfTheDaemon(t *testing.T) {
	n := node.NewDual(t, "firewall: legacy")
	checkCommands(t, n, n.BootWorkload(t, "multikernel", "web", nil))
}

func TestPrintedCommandsFindANamespaceWithoutAName(t *testing.T) {
	n := node.New(t)
	ns := netlab.New(t)
	file, err := os.Open(ns.Path())
	netlab.Must(t, err)
	defer file.Close()
	odd := n.Dir + "/it's $(false) here"
	netlab.Must(t, os.Symlink(ns.Path(), odd))
	wantLink := func(t *testing.T, ep endpoint.Endpoint, how string) {
		t.Helper()
		script := strings.Join(printedCommands(t, n, "web"), "\n")
		netlab.Contains(t, script, how)
		netlab.Contains(t, netlab.Output(t, "sh", "-ec", script), "inet "+ep.Gateway.String()+"/30")
	}
	n.Run(t, "a path that is gone", func(t *testing.T) {
		ep := n.AddCall(t, node.Call{ContainerID: "web", Netns: odd, IfName: "e;$x"})
		wantLink(t, ep, "nsenter")
		netlab.Must(t, os.Remove(odd))
		wantLink(t, ep, "ip -n "+ns.Name)
	})
	n.Run(t, "a descriptor", func(t *testing.T) {
		held := fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), file.Fd())
		ep := n.AddCall(t, node.Call{ContainerID: "web", Netns: held, IfName: "eth0"})
		ns.Remove(t)
		wantLink(t, ep, "nsenter --net="+held)

		var shown struct{ Inspect []struct{ Commands []string } }
		text := netlab.Output(t, n.Daemon, "endpoints", "web", "-o", "json", "--config", n.Config)
		netlab.Must(t, json.Unmarshal([]byte(text), &shown))
		netlab.Contains(t, fmt.Sprint(shown), printedCommands(t, n, "web")...)
	})
}
