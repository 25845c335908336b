package lifecycle

import (
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

const (
	// leaveNoVersion makes mknetd's note look like that of release 0.9 or older.
	leaveNoVersion = `sed -i 's/,"version":"[^"]*"//' /run/mknetd/settings-*.json; `
	// plantMark takes the hexadecimal part of a build mark.
	plantMark = `cd /sys/fs/bpf/mknet*; rmdir build-*; mkdir build-`
)

// confinedNode has a pod and a child that may reach only one port, and traffic that shows it.
func confinedNode(t *testing.T, config ...string) (*node.Node, *netlab.Flows) {
	n := node.New(t, append(config, node.PodPools, "auditInterval: 0s")...)
	pod := netlab.New(t)
	n.AddPod(t, "web", pod)
	child := n.Boot(t, n.Add(t, "kid", netlab.New(t), "eth0"), "boot-1")
	const list = netlab.InternetAddr + ":80-81," + netlab.InternetAddr + ":80-81/udp"
	for _, name := range []string{"web", "kid"} {
		netlab.Run(t, n.Daemon, "policy", "allow", name, list, "--config", n.Config)
	}
	flows := netlab.NewFlows(t)
	for i, ns := range []*netlab.Namespace{pod, child.Namespace} {
		flows.Allow("to a listed port", ns, n.Internet, netlab.At(netlab.InternetAddr, 80+i))
		flows.Forbid("to another port", ns, n.Internet, netlab.At(netlab.InternetAddr, 90+i))
	}
	flows.Wait()
	return n, flows
}

// wantRefusal checks that serve and the checks before it all say the words, and change nothing.
func wantRefusal(t *testing.T, n *node.Node, words ...string) {
	t.Helper()
	const script = `find /sys/fs/bpf /run/mknetd "$0/state" -printf '%p %i %T@\n'
		ip route; iptables -S; iptables -t nat -S`
	before := netlab.Run(t, "sh", "-ec", script, n.Dir)
	for _, command := range []string{"serve", "config check", "names --check", "doctor --check upgrade"} {
		out, err := netlab.Try(n.Daemon, append(strings.Fields(command), "--config", n.Config)...)
		if err == nil {
			t.Fatalf("%s succeeds: %s", command, out)
		}
		netlab.Contains(t, out+err.Error(), words...)
	}
	if after := netlab.Run(t, "sh", "-ec", script, n.Dir); after != before {
		t.Errorf("before:\n%s\nafter:\n%s", before, after)
	}
}

// The marks stand in for the builds, so this test needs no old program.
func TestGateKnowsBuildsByTheirMarks(t *testing.T) {
	n, flows := confinedNode(t)
	for _, c := range []struct {
		name, plant, undo string
		refusal           []string
	}{
		{name: "this build without its note", plant: "rm /run/mknetd/settings-*.json"},
		{name: "a later release", plant: plantMark + "0123456789abcdef"},
		{
			name:    "release 0.9",
			plant:   "cp /run/mknetd/settings-*.json /run/note; " + leaveNoVersion + plantMark + "45523a7ee7770110",
			undo:    "mv /run/note /run/mknetd/settings-*.json",
			refusal: []string{"before 0.11", "kid (", "web (", "stop their containers", "reboot"},
		},
		{
			name: "release 0.10",
			plant: `cp /run/mknetd/settings-*.json /run/note; sed -i 's/"version":"[^"]*"/"version":"0.10"/' ` +
				"/run/mknetd/settings-*.json; " + plantMark + "89abcdef01234567",
			undo:    "mv /run/note /run/mknetd/settings-*.json",
			refusal: []string{"before 0.11", "kid (", "web (", "reboot"},
		},
		{
			name:    "release 0.1",
			plant:   "cd /sys/fs/bpf/mknet*; mkdir programs",
			undo:    "rmdir /sys/fs/bpf/mknet*/programs",
			refusal: []string{"release 0.1", "reboot"},
		},
	} {
		t.Log(c.name)
		n.Stop(t)
		netlab.Run(t, "sh", "-ec", c.plant)
		if c.refusal != nil {
			wantRefusal(t, n, c.refusal...)
			flows.Wait()
			netlab.Run(t, "sh", "-ec", c.undo)
		}
		n.Start(t)
		flows.Wait()
	}
	flows.Stop()
}

func TestGateOpensWhenTheEndpointsHaveEnded(t *testing.T) {
	n := node.New(t, node.PodPools)
	pod := n.AddPod(t, "web", netlab.New(t))
	n.Stop(t)
	netlab.Run(t, "sh", "-ec", leaveNoVersion+plantMark+"0123456789abcdef")
	wantRefusal(t, n, "web (")
	netlab.Must(t, n.Del(t, pod))
	netlab.Run(t, "sh", "-c", "ip link del "+pod.HostLink+"; true") // as at the end of its namespace
	n.Start(t)
	n.WaitGone(t, pod)
}
