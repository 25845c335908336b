//go:build compat

package compat

import (
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Release 0.2 does not know tcx. It adds its filters to such a pod, unless the plugin bandwidth
// has taken their place.
func TestPodsAtTCXGoBack(t *testing.T) {
	s := newSite(t, releases[1])
	old := s.Daemon
	netlab.Run(t, "sed", "-i", "$a tcx: always", s.Config)
	s.restart(t, s.today.Daemon)
	flows := netlab.NewFlows(t)
	pods := map[string]string{"web-free": ":80"}
	if node.HasTCX() { // else a pod cannot have that plugin's qdisc
		pods["web-slow"] = ":81"
	}
	for id, port := range pods {
		ns := s.add(t, id, "veth")
		if id == "web-slow" { // before the traffic: the kernel stops a link to add a qdisc
			netlab.Run(t, "tc", "qdisc", "add", "dev", s.made[id].HostLink, "ingress")
		}
		flows.Allow("to "+id, s.client, ns, s.at(id, "80"))
		flows.Allow("from "+id, ns, s.Internet, netlab.InternetAddr+port)
		flows.Forbid("stranger to "+id, s.stranger, ns, s.at(id, "81"))
	}
	flows.Wait()
	netlab.Run(t, "sed", "-i", "/^tcx:/d", s.Config)
	flows.Pause(func() { s.restart(t, old) })
	flows.Wait()
	s.restart(t, s.today.Daemon)
	flows.Stop()
	s.checkKept(t)
}
