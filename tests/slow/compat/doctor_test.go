//go:build compat

package compat

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestDoctorNamesEachOldProgram(t *testing.T) {
	for _, release := range since(sandboxRelease) {
		t.Run(release, func(t *testing.T) {
			s := newSite(t, release)
			old := s.StartNames(t)
			s.Daemon = s.today.Daemon
			netlab.Contains(t, strings.Join(s.Doctor(t, "releases"), "\n"), "the running mknetd has", "restart mknetd", "reload the resolver", s.Programs.CNI)
			t.Run("installed shim and agent", func(t *testing.T) {
				t.Setenv("PATH", filepath.Dir(s.Programs.Shim)+":"+os.Getenv("PATH"))
				netlab.Contains(t, strings.Join(s.Doctor(t, "releases"), "\n"), s.Programs.Shim, s.Programs.Agent)
			})
			s.Programs = s.today
			s.restart(t, s.Daemon)
			s.StartNames(t)
			netlab.Must(t, old.Stop())
			s.DoctorSilent(t)
		})
	}
}

// Today's programs meet a mknetd of 0.3, as in step 2 of an upgrade.
func TestNewProgramsBesideAnOldDaemon(t *testing.T) {
	s := newSite(t, sandboxRelease)
	s.addSandboxes(t)
	s.Programs = s.today
	if found := s.Doctor(t, "upgrade"); len(found) > 0 {
		t.Errorf("the upgrade changes nothing here, but doctor finds %q", found)
	}

	tls := netlab.WriteFile(t, "egress: [{to: [{domain: example.org}], protocol: tls}]")
	netlab.Contains(t, s.Command("policy", "set", "box", "-f", tls), "restart mknetd")
	netlab.Contains(t, s.Command("policy", "allow", "box", "example.org"), "restart mknetd")
	call := node.Call{Verb: "ADD", ContainerID: "shop", Netns: netlab.New(t).Path(), IfName: "eth0"}
	call.Config = node.Keys{"mode": "veth", "policy": node.Keys{"egressDefault": "deny"}}
	_, err := s.CNI(t, call)
	node.WantCode(t, err, 7, "restart mknetd")

	call.Env = []string{"CNI_PATH=" + filepath.Dir(netlab.Program(t, "static"))}
	call.Config = node.Keys{"mode": "veth", "ipam": node.Keys{"type": "static", "addresses": []node.Keys{{"address": "192.0.2.5/24"}}}}
	s.AddResult(t, call)
	netlab.ServeTCP(t, s.add(t, "served", "tap"), "0.0.0.0:80")
	s.mknetd(t, "policy", "set", "served", "-f", netlab.WriteFile(t, "egressDefault: reject"))
	s.mknetd(t, "policy", "apply", "-f", netlab.WriteFile(t, node.Document("Attachment", "teams", `{securityGroupRefs: [{name: web}], endpoints: [{namespace: "team-*"}]}`)))
	netlab.Contains(t, strings.Join(s.Doctor(t, "upgrade"), "\n"), "public address: shop", "VMM or shim: served", "Attachment/teams", "the resolver does not run")
	s.restart(t, s.Daemon)
	if found := s.Doctor(t, "upgrade"); len(found) > 0 {
		t.Errorf("after the upgrade, doctor finds %q", found)
	}
}
