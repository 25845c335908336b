//go:build compat

package compat

import (
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// The release's endpoints lose no packet while IPv6 comes and goes. If the release returns, it
// blocks the dual-stack endpoints of every mode, and keeps the others.
func TestUpgradeAndTurnOnIPv6(t *testing.T) {
	s := newSite(t, sandboxRelease)
	old := s.Daemon
	s.AddUplink6(t)
	s.startFlows(t)
	s.Programs = s.today
	s.restart(t, s.Daemon)

	pod, del := s.AddFirstIPv6(t)
	netlab.MustPing(t, pod, netlab.InternetAddr6)
	s.flows.Wait()
	del()
	s.restart(t, s.Daemon)
	if left := netlab.Shell(t, "nft list ruleset ip6 | grep -i mknet || true"); left != "" {
		t.Errorf("no endpoint needs IPv6, but these rules are left:\n%s", left)
	}

	plain, err := os.ReadFile(s.Config)
	netlab.Must(t, err)
	dual := strings.Replace(string(plain), "pools: [{name: pods, prefix: 10.91.0.0/24}]", node.DualPodPool+"\n"+node.ChildPool6, 1)
	startWith := func(config, daemon string) {
		netlab.Must(t, os.WriteFile(s.Config, []byte(config), 0o600))
		s.restart(t, daemon)
	}
	startWith(dual, s.today.Daemon)
	s.checkKept(t)
	var all []*node.Workload
	for _, kind := range []string{"veth", "multikernel", "tap"} {
		all = append(all, s.BootWorkload(t, kind, "dual-"+kind, nil))
	}
	everyWay := func(start func(name string, from, to *netlab.Namespace, addr string)) {
		for i, w := range all {
			for _, f := range netlab.Families {
				start(w.Endpoint.ContainerID+" to the internet in "+f.String(), w.Namespace, s.Internet, netlab.At(f.Internet, 7000+i))
				start("the host to "+w.Endpoint.ContainerID+" in "+f.String(), nil, w.Namespace, netlab.At(w.AddrIn(f), 7000))
			}
		}
	}
	flows := netlab.NewFlows(t)
	everyWay(flows.Allow)
	flows.Wait()
	s.restart(t, s.Daemon)
	flows.Stop()

	s.pause(func() { startWith(string(plain), old) })
	flows = netlab.NewFlows(t)
	everyWay(flows.Forbid)
	flows.Stop()
	startWith(dual, s.today.Daemon)
	for _, w := range all {
		netlab.MustPing(t, w.Namespace, netlab.InternetAddr6)
	}
	s.stopFlows()
	s.checkKept(t)
}
