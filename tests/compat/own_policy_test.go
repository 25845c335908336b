//go:build compat

package compat

import (
	"os"
	"strings"
	"testing"

	"mknet/tests/netlab"
)

func TestGoingBackOpensNoSandbox(t *testing.T) {
	s := newSite(t, releases[1])
	old := s.Daemon
	s.restart(t, s.today.Daemon)
	box := s.add(t, "box", "veth")
	const only80 = `{"egressDefault":"deny","egress":[{"protocol":"tcp","ports":[{"port":80}]},{"protocol":"udp","ports":[{"port":80}]}]}`
	if _, err := s.Client(t).SetEndpointPolicy(t.Context(), s.made["box"].Generation, only80); err != nil {
		t.Fatal(err)
	}
	flows := netlab.NewFlows(t)
	flows.Allow("by its policy", box, s.Internet, netlab.InternetAddr+":80")
	flows.Forbid("against its policy", box, s.Internet, netlab.InternetAddr+":81")
	flows.Wait()

	s.refusesToGoBack(t, old, flows.Wait)
	flows.Stop()

	s.mknetd(t, "policy", "remove", "box")
	s.Programs = s.today
	s.add(t, "vm", "tap")
	s.refusesToGoBack(t, old, func() {})
	if err := s.Del(t, s.made["vm"]); err != nil {
		t.Fatal(err)
	}
	delete(s.made, "vm")
	s.restart(t, old)
	s.restart(t, s.today.Daemon)
	s.checkKept(t)
}

// refusesToGoBack tries the release, calls meanwhile, and starts today's mknetd again.
func (s *site) refusesToGoBack(t *testing.T, release string, meanwhile func()) {
	t.Helper()
	s.Stop(t)
	s.Daemon = release
	err := s.TryStart(t)
	if log, _ := os.ReadFile(s.Dir + "/mknetd.log"); err == nil || !strings.Contains(string(log), "their-own-policy") {
		t.Fatalf("the release must refuse to start, and say why: %v", err)
	}
	meanwhile()
	s.Daemon = s.today.Daemon
	s.Start(t)
}
