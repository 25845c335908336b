package child

import (
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func testBadInputStartsNothing(t *testing.T, n *node.Node) {
	running := newVM(t, n, "running").boot("")
	ep := running.awaitOnline()
	n.Add(t, "by-cni", netlab.New(t), "eth0")
	plain := netlab.WriteFile(t, "a file of the user")

	const launcher = " -- VMM {cmdline}"
	for _, c := range []struct{ name, args, words string }{
		{"web", "--agent AGENT", "name a launcher"},
		{"web", "--agent AGENT --", "name a launcher"},
		{"web", "--agent AGENT VMM {cmdline}", "its launcher comes after --"},
		{"web", "--agent AGENT VMM -append {cmdline}", "the launcher comes after --"},
		{"web", "--agent AGENT -- no-such-vmm {cmdline}", `"no-such-vmm": executable file not found`},
		{"web", "--agent AGENT -- VMM console=ttyS0", "has no {cmdline}"},
		{"web", "--agent AGENT -- VMM {file:" + plain + "}", "has no {cmdline}"},
		{"web", "--agent AGENT -- VMM {cmdline} {file:/no/such.json}", "no such file"},
		{"web", "--agent AGENT -- VMM {cmdline} {file:/dev/zero}", "has more than"},
		{"web", launcher, "--agent vsock://7:1023"},
		{"web", "--agent AGENT" + launcher + " {vhostfd}", "{vhostfd} is for a child on vhost_vsock"},
		{"web", "--agent 7:1023" + launcher, "--agent"},
		{"web", "--agent vsock://any:1023" + launcher, "needs the child's CID"},
		{"web", "--agent AGENT --kerf" + launcher, "not both"},
		{"web", "--agent AGENT --boot-timeout -1s" + launcher, "must not be negative"},
		{"web", "--agent AGENT --allow example.org:0" + launcher, "--allow"},
		{"web", "--agent AGENT -f /no/such.list" + launcher, "no such file"},
		{"web", "--agent AGENT -p 80/udp" + launcher, "only TCP"},
		{"web", "--agent AGENT --report /no/such/report.json" + launcher, "--report"},
		{"web", "--agent hvsock://" + plain + ":1023" + launcher, "is not a socket"},
		{"web", "--agent " + running.agentURL() + launcher, "another program listens"},
		{"running", "--agent AGENT" + launcher, "the name running is taken"},
		{"by-cni", "--agent AGENT" + launcher, "the name by-cni is taken"},
		{"a b", "--agent AGENT" + launcher, `name "a b"`},
		{"../web", "--agent AGENT" + launcher, `name "../web"`},
	} {
		t.Run(c.words, func(t *testing.T) {
			v := newVM(t, n, c.name)
			args := strings.NewReplacer("AGENT", v.agentURL(), "VMM", script(t, "vmm.sh")).Replace(c.args)
			v.start(strings.Fields(args)...).ends(125, c.words)
			if v.read("launches") != "" || len(n.List(t)) != 2 {
				t.Errorf("launches: %q; %d endpoints, want 2", v.read("launches"), len(n.List(t)))
			}
		})
	}
	running.awaitPing(ep)
	if text, _ := os.ReadFile(plain); string(text) != "a file of the user" {
		t.Errorf("the user's file has %q", text)
	}
}
