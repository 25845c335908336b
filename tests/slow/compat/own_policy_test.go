//go:build compat

package compat

import (
	"os"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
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

	s.refusesToGoBack(t, old, "their-own-policy", flows.Wait)
	flows.Stop()

	s.mknetd(t, "policy", "remove", "box")
	s.Programs = s.today
	s.add(t, "vm", "tap")
	s.refusesToGoBack(t, old, "their-own-policy", func() {})
	if err := s.Del(t, s.made["vm"]); err != nil {
		t.Fatal(err)
	}
	delete(s.made, "vm")
	s.restart(t, old)
	s.restart(t, s.today.Daemon)
	s.checkKept(t)
}

// refusesToGoBack tries the release, calls meanwhile, and starts today's mknetd again.
func (s *site) refusesToGoBack(t *testing.T, release, why string, meanwhile func()) {
	t.Helper()
	s.Stop(t)
	s.Daemon = release
	err := s.TryStart(t)
	if log, _ := os.ReadFile(s.Dir + "/mknetd.log"); err == nil || !strings.Contains(string(log), why) {
		t.Fatalf("the release must refuse to start, and say why: %v", err)
	}
	meanwhile()
	s.Daemon = s.today.Daemon
	s.Start(t)
}

func TestGoingBackOpensNoEndpointOfAWildcard(t *testing.T) {
	for _, release := range before(tlsRelease)[1:] {
		t.Run(release, func(t *testing.T) {
			s := newSite(t, release)
			old, file := s.Daemon, s.Dir+"/wild.yaml"
			s.restart(t, s.today.Daemon)
			const wild = `{apiVersion: mknet.internal/v1, kind: Attachment, metadata: {name: wild}, spec: {securityGroupRefs: [{name: client}], endpoints: [{network: "*"}]}}`
			if err := os.WriteFile(file, []byte(wild), 0o600); err != nil {
				t.Fatal(err)
			}
			s.mknetd(t, "policy", "apply", "-f", file)
			flows := netlab.NewFlows(t)
			flows.Forbid("to the selected pod", s.client, s.stranger, s.at("stranger", "80"))
			s.refusesToGoBack(t, old, "by-a-wildcard", flows.Wait)
			flows.Stop()
			s.mknetd(t, "policy", "delete", "-f", file)
			s.restart(t, old)
			s.restart(t, s.today.Daemon)
			s.checkKept(t)
		})
	}
}
