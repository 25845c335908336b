package access

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// chained runs another plugin after mk-cni, with the result of the ADD as prevResult.
func chained(t *testing.T, n *node.Node, verb, plugin string, c node.Call, prev json.RawMessage, config map[string]any) error {
	t.Helper()
	conf := map[string]any{"cniVersion": "1.1.0", "name": node.Network, "type": plugin, "prevResult": prev}
	for k, v := range config {
		conf[k] = v
	}
	stdin, err := json.Marshal(conf)
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(netlab.Program(t, plugin))
	cmd.Stdin = strings.NewReader(string(stdin))
	cmd.Env = append(os.Environ(), "CNI_COMMAND="+verb, "CNI_CONTAINERID="+c.ContainerID, "CNI_NETNS="+c.Netns, "CNI_IFNAME="+c.IfName, "CNI_PATH="+n.Dir)
	out, err := cmd.CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s %s: %w: %s", plugin, verb, err, out)
	}
	return nil
}

// Runtimes run these plugins after mk-cni. The bandwidth capability replaces one of them.
func testChainedPlugins(t *testing.T, n *node.Node) {
	portmapAndFirewall(t, n)
	n.Run(t, "bandwidth", func(t *testing.T) { bandwidth(t, n) })
	n.DoctorSilent(t)
}

// The firewall plugin puts an ACCEPT for the child first in FORWARD, but children still do
// not reach each other. portmap's DNAT reaches the child if publishPorts is true.
func portmapAndFirewall(t *testing.T, n *node.Node) {
	for _, publish := range []bool{true, false} {
		n.Run(t, fmt.Sprintf("portmap and firewall, publishPorts %v", publish), func(t *testing.T) {
			first := node.Call{ContainerID: "c1", Netns: netlab.New(t).Path(), IfName: "eth0", Config: map[string]any{"publishPorts": publish}}
			second := node.Call{ContainerID: "c2", Netns: netlab.New(t).Path(), IfName: "eth0"}
			prev, prev2 := n.AddResult(t, first), n.AddResult(t, second)
			ports := map[string]any{"runtimeConfig": map[string]any{"portMappings": []any{map[string]any{"hostPort": 8080, "containerPort": 80, "protocol": "tcp"}}}, "backend": "iptables"}
			for _, step := range []struct {
				plugin string
				call   node.Call
				prev   json.RawMessage
				config map[string]any
			}{{"portmap", first, prev, ports}, {"firewall", first, prev, map[string]any{"backend": "iptables"}}, {"firewall", second, prev2, map[string]any{"backend": "iptables"}}} {
				if err := chained(t, n, "ADD", step.plugin, step.call, step.prev, step.config); err != nil {
					t.Fatal(err)
				}
			}
			eps := n.List(t)
			if eps[0].ContainerID != "c1" {
				eps[0], eps[1] = eps[1], eps[0]
			}
			one, two := n.Boot(t, eps[0], "g1"), n.Boot(t, eps[1], "g1")
			netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
				netlab.MustConnect(t, nil, netlab.ServeTCP(t, one.Namespace, netlab.At(f.Of(eps[0]), 80)))
				netlab.MustPing(t, two.Namespace, f.Internet)
				if publish {
					netlab.MustConnect(t, n.Internet, netlab.At(f.Host, 8080))
				} else {
					netlab.MustNotConnect(t, n.Internet, netlab.At(f.Host, 8080))
				}
				netlab.MustNotPing(t, two.Namespace, f.Of(eps[0]))
			})
			for i, ep := range eps {
				if err := n.Check(t, ep); err != nil {
					t.Errorf("CHECK of %d: %v", i, err)
				}
			}
			for _, c := range []*node.Child{one, two} {
				if err := c.Shim.Stop(); err != nil {
					t.Error(err)
				}
			}
			for _, step := range []struct {
				plugin string
				call   node.Call
				prev   json.RawMessage
			}{{"firewall", second, prev2}, {"firewall", first, prev}, {"portmap", first, prev}} {
				config := map[string]any{"backend": "iptables"}
				if step.plugin == "portmap" {
					config = ports
				}
				if err := chained(t, n, "DEL", step.plugin, step.call, step.prev, config); err != nil {
					t.Error(err)
				}
			}
			for _, ep := range eps {
				if err := n.Del(t, ep); err != nil {
					t.Error(err)
				}
			}
			node.PurgeReference(t)
		})
	}
}

// The sbr plugin adds a rule by source address before ours and moves the link's routes, so
// the child's packets go back into its TUN. CHECK reports that, and DEL still works. The
// tuning plugin does no harm. With IPv6 the ADD of sbr fails, because the gateway is link-local.
func TestTuningAndSBRBehindAChild(t *testing.T) {
	n, pod := node.New(t), netlab.New(t)
	call := node.Call{ContainerID: "c1", Netns: pod.Path(), IfName: "eth0"}
	prev := n.AddResult(t, call)
	ep := n.List(t)[0]
	if err := chained(t, n, "ADD", "tuning", call, prev, map[string]any{"sysctl": map[string]string{"net.core.somaxconn": "500"}}); err != nil {
		t.Fatal(err)
	}
	if err := n.Check(t, ep); err != nil {
		t.Errorf("CHECK with tuning behind: %v", err)
	}
	if err := chained(t, n, "ADD", "sbr", call, prev, nil); err != nil {
		t.Fatal(err)
	}
	if err := n.Check(t, ep); err == nil || !strings.Contains(err.Error(), "foreign rule") {
		t.Errorf("CHECK with sbr behind says %v, want it to name the foreign rule", err)
	}
	if err := chained(t, n, "DEL", "sbr", call, prev, nil); err != nil {
		t.Error(err)
	}
	if err := n.Del(t, ep); err != nil {
		t.Error(err)
	}
	n.DoctorSilent(t)
}

// bandwidth is a capability of mk-cni: mknetd shapes the traffic, and makes the shaper again if
// it is deleted.
func bandwidth(t *testing.T, n *node.Node) {
	pod := netlab.New(t)
	rate := map[string]any{"ingressRate": 8_000_000, "ingressBurst": 800_000, "egressRate": 4_000_000, "egressBurst": 400_000}
	ep := n.AddCall(t, node.Call{ContainerID: "c1", Netns: pod.Path(), IfName: "eth0", Config: map[string]any{"runtimeConfig": map[string]any{"bandwidth": rate}}})
	for where, out := range map[string]string{
		"towards the child, 8 Mbit": netlab.Run(t, "tc", "qdisc", "show", "dev", ep.HostLink),
		"from the child, 4 Mbit":    pod.Run(t, "tc", "qdisc", "show", "dev", ep.PeerLink),
	} {
		if !strings.Contains(out, "tbf") || !strings.Contains(out, strings.Fields(where)[3]+"Mbit") {
			t.Errorf("%s: %s", where, out)
		}
	}
	netlab.Run(t, "tc", "qdisc", "del", "dev", ep.HostLink, "root")
	netlab.Eventually(t, node.Patience, func() error {
		if out := netlab.Run(t, "tc", "qdisc", "show", "dev", ep.HostLink); !strings.Contains(out, "tbf") {
			return errors.New(out)
		}
		return nil
	})
	if err := n.Del(t, ep); err != nil {
		t.Error(err)
	}
}
