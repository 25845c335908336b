//go:build compat

package compat

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// upgradedNode runs this build with the maps of 0.4, which older releases can use too.
func upgradedNode(t *testing.T, config ...string) *node.Node {
	t.Helper()
	n := node.Prepare(t, config...)
	today := n.Daemon
	n.Daemon = programs(t, tlsRelease).Daemon
	n.Start(t)
	n.Stop(t)
	n.Daemon = today
	n.Start(t)
	return n
}

// unpinFlows is the step of docs/upgrade.md for a host whose maps this build has made.
func unpinFlows(t *testing.T) {
	t.Helper()
	netlab.Run(t, "sh", "-ec", "rm -f /sys/fs/bpf/mknet*/maps/policy_conntrack*")
}

// A release cannot load its programs with this build's policy_conntrack.
func TestGoingBackWithNewMapsOpensNothing(t *testing.T) {
	for _, release := range []string{sandboxRelease, tlsRelease} {
		t.Run(release, func(t *testing.T) {
			n := node.New(t, node.PodPool)
			flows := netlab.NewFlows(t)
			const only80 = `{"egressDefault":"deny","egress":[{"protocol":"tcp","ports":[{"port":80}]},{"protocol":"udp","ports":[{"port":80}]}]}`
			var last *node.Workload
			for kind, port := range map[string]string{"veth": ":81", "tap": ":82"} {
				last = n.BootWorkload(t, kind, kind, nil)
				_, err := n.Client(t).SetEndpointPolicy(t.Context(), last.Endpoint.Generation, only80)
				netlab.Must(t, err)
				flows.Forbid("from "+kind, last.Namespace, n.Internet, netlab.InternetAddr+port)
				flows.Forbid("to "+kind, nil, last.Namespace, last.Addr()+port)
			}
			today := n.Daemon
			n.Stop(t)
			n.Daemon = programs(t, release).Daemon
			n.Start(t)
			flows.Wait()

			server := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
			unpinFlows(t)
			for _, daemon := range []string{n.Daemon, today} {
				n.Stop(t)
				n.Daemon = daemon
				n.Start(t)
				n.AwaitRepair(t)
				flows.Wait()
				netlab.MustConnect(t, last.Namespace, server)
				if ep := n.Endpoint(t, last.Endpoint.Generation); len(ep.Degraded) > 0 {
					t.Errorf("with %s: %q", daemon, ep.Degraded)
				}
			}
			flows.Stop()
		})
	}
}
