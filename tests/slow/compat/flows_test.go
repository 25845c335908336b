//go:build compat

package compat

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A release must load its programs with the maps that this build has made.
func TestGoingBackWithNewMapsOpensNothing(t *testing.T) {
	for _, release := range since(sandboxRelease) {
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
			server := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
			for _, daemon := range []string{programs(t, release).Daemon, n.Daemon} {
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
