//go:build compat

package compat

import (
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// The rules of a release get their comments under traffic, and mknetd takes none for damaged.
// The release then looks after the commented rules, and opens nothing.
func TestRulesGetTheirComments(t *testing.T) {
	for _, release := range since(sandboxRelease) {
		for _, flavour := range []string{"nft", "legacy"} {
			t.Run(release+"/"+flavour, func(t *testing.T) {
				s := newSite(t, release, "firewall: "+flavour)
				s.startFlows(t)
				s.restart(t, s.today.Daemon)
				s.checkKept(t)
				for _, chain := range []string{"FORWARD", "MKNET-FWD", "MKNET-PASS"} {
					netlab.Contains(t, netlab.Run(t, "iptables-"+flavour, "-w", "-S", chain), "not the verdict")
				}
				log, err := os.ReadFile(s.Dir + "/mknetd.log")
				netlab.Must(t, err)
				if strings.Contains(string(log), "MKNET-") {
					t.Errorf("mknetd reports a chain:\n%s", log)
				}
				s.flows.Wait()

				s.goBack(t, programs(t, release).Daemon)
				s.startChildFlows(t)
				s.flows.Wait()
				s.restart(t, s.today.Daemon)
				s.stopFlows()
			})
		}
	}
}
