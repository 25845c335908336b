package repair

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Another program flushes the rules, like a reload of firewalld. mknetd repairs them before the
// next audit. TestClosedStaysClosed in tests/node/access checks the time in between.
func TestFlushInEveryMode(t *testing.T) {
	n := node.New(t, node.PodPools, "auditInterval: 10h")
	host := netlab.ServeTCP(t, nil, netlab.HostAddr+":82")
	var all []*node.Workload
	var connections [][2]net.Conn
	for _, kind := range node.Kinds() {
		w := n.BootWorkload(t, kind, kind, node.Keys{"hostAccess": "allow"})
		netlab.MustConnect(t, w.Namespace, host)
		client, server := n.Connect(t, w)
		all, connections = append(all, w), append(connections, [2]net.Conn{client, server})
	}

	t.Run("open connections keep their translated address", func(t *testing.T) {
		_, from := logSince(t, n, 0)
		netlab.Run(t, "iptables", "-F")
		for _, w := range all {
			n.DoctorExplains(t, w.Namespace, "objects: ")
		}
		for i, w := range all {
			netlab.Eventually(t, node.Patience, func() error {
				if said, _ := logSince(t, n, from); w.Endpoint.Mode.IsChild() && !repaired(said, w.Endpoint.Chain) {
					return fmt.Errorf("the chain %q is not repaired:\n%s", w.Endpoint.Chain, said)
				}
				return w.CNI(t, n, "CHECK")
			})
			if err := arrives(connections[i][0], connections[i][1], node.Patience); err != nil {
				t.Errorf("%s after the repair: %v", w.Endpoint.ContainerID, err)
			}
		}
		n.AwaitRepair(t)
		n.DoctorSilent(t)
	})

	t.Run("a policy holds", func(t *testing.T) {
		denied := func() {
			for _, w := range all {
				netlab.MustNotConnect(t, w.Namespace, host)
			}
		}
		n.ApplyPolicy(t, node.ClosePort82)
		denied()
		netlab.Run(t, "nft", "flush", "ruleset")
		netlab.Eventually(t, node.Patience, func() error {
			_, judging := netlab.Try("nft", "list", "table", "ip", "mknet")
			_, translating := netlab.Try("iptables", "-t", "nat", "-C", "POSTROUTING", "-j", "MKNET-POST")
			return errors.Join(judging, translating)
		})
		denied()
		n.AwaitRepair(t)
		n.DoctorSilent(t)
	})

	t.Run("purge removes the repaired table", func(t *testing.T) {
		for _, w := range all {
			if w.Stop(); !w.Endpoint.Mode.IsPod() {
				netlab.Must(t, n.Del(t, w.Endpoint))
			}
		}
		n.Stop(t)
		netlab.Contains(t, n.Command("purge"), "still use mknet: veth. ", "exit status 1")
		netlab.Contains(t, netlab.Run(t, n.Daemon, "purge", "--config", n.Config, "--yes"), "removed endpoint ")
		if out, err := netlab.Try("nft", "list", "table", "ip", "mknet"); err == nil {
			t.Errorf("left after purge: %s", out)
		}
	})
}

// mknetd reports a flushed chain, and its next start restores the rules.
func TestStartRestoresMasquerade(t *testing.T) {
	n := node.New(t, node.PodPools, "auditInterval: 0s")
	pod := n.BootWorkload(t, "veth", "pod", nil)
	netlab.Run(t, "iptables", "-t", "nat", "-F", "MKNET-MASQUERADE")
	netlab.Contains(t, strings.Join(n.Differences(t), "\n"), "MKNET-MASQUERADE")
	n.DoctorNames(t, "rules of mknet are missing", "MKNET-MASQUERADE")
	n.Kill(t)
	n.DoctorNames(t, "No container can start")
	pings := netlab.StartPings(t, pod.Namespace) // They begin without NAT, and must not stay so.
	n.Start(t)
	pings.FirstAnswer(t, node.Patience)
	pings.Stop()
	n.DoctorSilent(t)
	netlab.Must(t, pod.CNI(t, n, "CHECK"))
}
