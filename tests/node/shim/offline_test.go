package shim

import (
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// wantOnTheHost waits until `mknetd endpoints NAME` has the state of the shim and the cause. Then trace
// and doctor must have the reason at once. It returns doctor's findings.
func wantOnTheHost(t *testing.T, g *guest, state, cause, reason string) string {
	t.Helper()
	name := g.ep.ContainerID
	netlab.Eventually(t, node.Patience, func() error {
		shown := g.n.Command("endpoints", name)
		if !strings.Contains(shown, "shim: "+state+"\noffline:\n  cause: "+cause+"\n") {
			return fmt.Errorf("want %s and %s in:\n%s", state, cause, shown)
		}
		return nil
	})
	netlab.Contains(t, g.n.Command("endpoints"), " "+state+" ")
	for _, ends := range [][2]string{{name, netlab.InternetAddr}, {netlab.HostAddr, name}} {
		out := g.n.Command("trace", ends[0], ends[1])
		if !regexp.MustCompile(`\nDROPPED: .*` + reason).MatchString(out) {
			t.Errorf("trace does not say DROPPED with %q:\n%s", reason, out)
		}
	}
	found := strings.Join(g.n.Doctor(t, "children"), "\n")
	netlab.Contains(t, found, ": "+name+": ", reason)
	return found
}

// wantHealthy waits until the child is online, and the host has forgotten the cause.
func wantHealthy(t *testing.T, g *guest) {
	t.Helper()
	g.waitOnline(t)
	netlab.Eventually(t, node.Patience, func() error {
		out := g.n.Command("trace", netlab.HostAddr, g.ep.ContainerID)
		if strings.Contains(out, "DROP") {
			return fmt.Errorf("the child is online, but trace says:\n%s", out)
		}
		return nil
	})
	netlab.Contains(t, g.n.Command("endpoints", g.ep.ContainerID), "shim: connected\naddress:")
	g.n.DoctorSilent(t)
}

func TestTheHostSeesAStoppedAgent(t *testing.T) {
	g := newGuest(t, node.New(t), "web")
	g.boot(t)
	g.startShim(t)
	g.waitOnline(t)

	netlab.Must(t, g.agent.Stop())
	netlab.Eventually(t, node.Patience, func() error {
		shown := netlab.Run(t, g.n.Shim, "stats", "-o", "json")
		if !regexp.MustCompile(`"lastError": ".*unix:`).MatchString(shown) {
			return fmt.Errorf("no dial has failed yet:\n%s", shown)
		}
		return nil
	})
	wantOnTheHost(t, g, "connecting", "stopped", "was stopped")
}

func testTheHostSeesARebootAndASilentAgent(t *testing.T, n *node.Node) {
	g := newGuest(t, n, "web")
	g.boot(t)
	s := g.startShim(t)
	g.waitOnline(t)

	g.agent.Kill()
	wantOnTheHost(t, g, "connecting", "unreached", "does not answer")

	g.boot(t) // with the same command line
	s.end(t)
	found := wantOnTheHost(t, g, "dead", "rebooted", "has rebooted")
	netlab.Contains(t, found, "new token", "mknetd child run")
	if strings.Contains(found, "start mk-shim again") {
		t.Errorf("another shim would not help, but doctor says: %s", found)
	}

	g.renew(t) // doctor's advice
	g.boot(t)
	g.startShim(t)
	wantHealthy(t, g)
}

func testTheHostSeesTheEndOfTheCommand(t *testing.T, n *node.Node) {
	g := newGuest(t, n, "web")
	g.boot(t, "--", "sh", "-c", "exit 3")
	g.startShim(t).end(t)
	netlab.Contains(t, wantOnTheHost(t, g, "dead", "exited", "status 3"), "has exited")
}

func testTheHostSeesALinkThatTheAgentCannotRepair(t *testing.T, n *node.Node) {
	for _, c := range []struct{ name, damage, cure, reason string }{
		{
			name:   "another link has the default route",
			damage: "ip link add other type veth peer name far; ip link set other up; ip route replace default dev other",
			cure:   "ip link del other",
			reason: "default route",
		},
		{
			name:   "another link has the name",
			damage: "ip link del mkn0; ip link add mkn0 type veth peer name far",
			cure:   "ip link del mkn0",
			reason: "mkn0",
		},
	} {
		n.Run(t, c.name, func(t *testing.T) {
			g := newGuest(t, n, "web")
			g.boot(t)
			g.startShim(t)
			g.waitOnline(t)

			netlab.Must(t, g.agent.Pause()) // or it would repair the damage half way
			g.Run(t, "sh", "-ec", c.damage)
			g.agent.Signal(syscall.SIGCONT)
			found := wantOnTheHost(t, g, "offline", "link", c.reason)
			netlab.Contains(t, found, "cannot configure the link", "correct that in the child")

			g.Run(t, "sh", "-ec", c.cure) // doctor's advice
			wantHealthy(t, g)
		})
	}
}
