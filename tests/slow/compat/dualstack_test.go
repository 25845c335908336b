//go:build compat

package compat

import (
	"path/filepath"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A release knows neither key of dual stack, so the pod has its addresses from an IPAM plugin.
func TestGoingBackOpensNoDualStackPod(t *testing.T) {
	for _, release := range before(tlsRelease)[1:] {
		t.Run(release, func(t *testing.T) {
			n := node.New(t)
			n.AddUplink6(t)
			n.Internet.AddRoute(t, netlab.Route{To: "fd00:46::/64", Via: netlab.HostAddr6, Link: "inet0"})
			n.Internet.AddRoute(t, netlab.Route{To: "10.46.0.0/24", Via: netlab.HostAddr, Link: "inet0"})
			pod, addresses := netlab.New(t), []node.Keys{{"address": "10.46.0.5/24"}, {"address": "fd00:46::5/64"}}
			ep := n.AddCall(t, node.Call{
				ContainerID: "c1", Netns: pod.Path(), IfName: "eth0", Env: []string{"CNI_PATH=" + filepath.Dir(netlab.Program(t, "static"))},
				Config: node.Keys{"mode": "veth", "hostAccess": "deny", "ipam": node.Keys{"type": "static", "addresses": addresses}},
			})
			outside := netlab.ServeTCP(t, n.Internet, netlab.At(netlab.InternetAddr6, 80))
			netlab.MustConnect(t, pod, outside)
			flows := netlab.NewFlows(t)
			for _, f := range netlab.Families {
				flows.Forbid("to the host in "+f.String(), pod, nil, netlab.At(f.Host, 98))
				flows.Forbid("from outside in "+f.String(), n.Internet, pod, netlab.At(f.Of(ep), 99))
			}
			n.Stop(t)
			today := n.Daemon
			n.Daemon = programs(t, release).Daemon
			if err := n.TryStart(t); (err == nil) != (release == sandboxRelease) { // an older one ignores the record's needs
				t.Errorf("the start of the release: %v", err)
			}
			flows.Wait()
			if release == sandboxRelease {
				netlab.Contains(t, n.List(t)[0].Degraded[0], `needs the feature "ipv6"`)
				n.Stop(t)
			}
			n.Daemon = today
			n.Start(t)
			netlab.MustConnect(t, pod, outside)
			flows.Stop()
		})
	}
}
