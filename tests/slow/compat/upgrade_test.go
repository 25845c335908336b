//go:build compat

package compat

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/slow/compat/sample"
)

// No packet is lost on the way from a release to this build. Nothing opens on the way back.
func TestUpgradeAndBack(t *testing.T) {
	for _, release := range releases[1:] {
		t.Run(release, func(t *testing.T) {
			s := newSite(t, release)
			s.startFlows(t)
			s.restart(t, s.today.Daemon)
			s.checkMixedPrograms(t)
			s.goBackTo(t, release)
		})
	}
}

// The hooks change one by one, and a busy machine can stop mknetd between two of them. A kill
// makes that moment last, so no mix of old and new hooks can lose a packet unseen.
func TestUpgradeStopsBetweenHooks(t *testing.T) {
	for _, release := range releases[1:] {
		t.Run(release, func(t *testing.T) {
			s := newSite(t, release)
			s.startFlows(t)
			s.Stop(t)
			s.Daemon = netlab.Program(t, "crashpoints/mknetd")
			placed := 1
			for s.TryStart(t, fmt.Sprint("MKNET_CRASH=datapath.hook-placed#", placed)) != nil && !t.Failed() {
				s.childFlows.Wait()
				s.flows.Wait()
				placed++
			}
			if placed < 9 {
				t.Errorf("mknetd was killed only %d times", placed-1)
			}
			s.stopFlows()
		})
	}
}

// Packets may pause on the way from the first release. No connection ends, and nothing opens.
func TestUpgradeFromFirstRelease(t *testing.T) {
	s := newSite(t, firstRelease)
	s.startFlows(t)
	s.pause(func() { s.restart(t, s.today.Daemon) })
	s.checkMigrated(t)
	s.checkDoctor(t)
	t.Log(netlab.Run(t, "grep", "-o", "pause=.*", s.Dir+"/mknetd.log"))
	s.checkMixedPrograms(t)
	s.goBackTo(t, releases[1])
}

// checkMixedPrograms runs the release's other programs with today's mknetd, and ends with
// all of today's.
func (s *site) checkMixedPrograms(t *testing.T) {
	t.Helper()
	s.checkKept(t)
	if out := s.mknetd(t, "policy", "apply", "-f", s.appliedFile); strings.Count(out, "unchanged") != 4 {
		t.Errorf("the old policy file has another meaning now:\n%s", out)
	}
	s.checkNew(t, "old").Halt(t)
	s.del(t, "web-old", "kid-old")
	s.checkOldClient(t)
	s.Agent = s.today.Agent
	s.checkNew(t, "old-shim").Halt(t)
	s.Programs = s.today
	s.del(t, "web-old-shim", "kid-old-shim")
	s.Agent = programs(t, s.release).Agent
	s.checkNew(t, "old-agent")
	s.Programs = s.today
	s.checkKept(t)
	s.flows.Wait()
}

// checkOldClient runs testdata/client, built with the release's Go packages.
func (s *site) checkOldClient(t *testing.T) {
	t.Helper()
	got := netlab.Run(t, netlab.Program(t, "releases/"+s.release+"/client"), s.Socket)
	for id, ep := range s.made {
		if want := fmt.Sprintln(id, ep.Address); !strings.Contains(got+"\n", want) {
			t.Errorf("the old client does not print %q:\n%s", want, got)
		}
	}
}

// goBackTo lets a release look after endpoints of today's programs, and upgrades again.
func (s *site) goBackTo(t *testing.T, release string) {
	t.Helper()
	child := s.checkNew(t, "new")
	s.Programs = programs(t, release)
	if s.release == firstRelease { // the second release's mk-cni cannot read its cache
		s.Programs.CNI = s.today.CNI
	}
	s.goBack(t, s.Daemon)
	netlab.MustPing(t, child.Namespace, netlab.InternetAddr)
	child.Halt(t)
	s.del(t, "web-new", "kid-new")
	s.checkNew(t, "back")
	s.startChildFlows(t)
	s.flows.Wait()
	s.Programs = s.today
	s.restart(t, s.Daemon)
	s.checkKept(t)
	s.stopFlows()
	if s.child.Shim.Ended() || s.child.Agent.Ended() {
		t.Error("the release's shim or agent has ended")
	}
	s.child.Halt(t)
	s.del(t, "kid", "web-1")
}

// checkMigrated checks that only the old state file is left of the first release.
func (s *site) checkMigrated(t *testing.T) {
	t.Helper()
	left := netlab.Run(t, "sh", "-c", "iptables-nft-save; iptables-legacy-save; find /sys/fs/bpf -type d; ip route")
	for _, old := range []string{"mknet shared", "mknet-upgrade", "MKNET-PODS", "/links", "/programs", s.made["kid"].Subnet.String()} {
		if strings.Contains(left, old) {
			t.Errorf("%q is left:\n%s", old, left)
		}
	}
	if _, err := os.Stat(s.Dir + "/state/state.db"); err != nil {
		t.Error(err)
	}
}

func TestMigrationFromLegacyIptables(t *testing.T) {
	s := newSite(t, firstRelease, "firewall: legacy")
	s.startFlows(t)
	s.pause(func() { s.restart(t, s.today.Daemon) })
	s.checkMigrated(t)
	s.checkKept(t)
	s.stopFlows()
}

// mknetd is killed after each step of the migration, on a new node each time.
func TestMigrationIsKilled(t *testing.T) {
	step, killed := 0, true
	for killed && !t.Failed() {
		step++
		killed = false
		t.Run(fmt.Sprint("step ", step), func(t *testing.T) {
			s := newSite(t, firstRelease)
			s.startFlows(t)
			s.pause(func() {
				s.Kill(t)
				s.Daemon = netlab.Program(t, "crashpoints/mknetd")
				killed = s.TryStart(t, fmt.Sprint("MKNET_CRASH=migrate.step-done#", step)) != nil
				s.Kill(t)
				s.Programs = s.today
				s.Start(t)
			})
			s.checkMigrated(t)
			s.checkKept(t)
			s.stopFlows()
		})
	}
	if step < 15 && !t.Failed() {
		t.Errorf("mknetd was killed only %d times", step-1)
	}
}

// mknetd touches nothing while the old one runs, or if its file is damaged.
func TestMigrationRefuses(t *testing.T) {
	s := newSite(t, firstRelease)
	s.startFlows(t)
	refuses := func(command, want string) {
		t.Helper()
		if out, err := netlab.Try(s.today.Daemon, command, "--config", s.Config); err == nil || !strings.Contains(out+err.Error(), want) {
			t.Errorf("%s: got %q, %v, want an error with %q", command, out, err, want)
		}
	}
	refuses("serve", "still runs")
	s.Stop(t)
	refuses("purge", "containers still use mknet")
	file := s.Dir + "/state/state.db"
	netlab.Run(t, "sed", "-i.good", `s/web-\*/wab-*/g`, file)
	refuses("serve", "wrong checksum")
	netlab.Run(t, "mv", file+".good", file)
	s.Start(t)
	s.stopFlows()
	s.child.Halt(t)
	s.Stop(t)
	s.Programs = s.today
	netlab.Run(t, s.Daemon, "purge", "--config", s.Config, "--yes")
	s.checkMigrated(t)
	for _, ep := range s.made {
		node.Gone(t, ep)
	}
}

// The second release has ignored state.db on this node. Its lost policies return.
func TestMigrationAfterSecondRelease(t *testing.T) {
	s := newSite(t, firstRelease)
	s.child.Halt(t)
	s.Programs = programs(t, releases[1])
	s.restart(t, s.Daemon)
	clear(s.made)
	s.client, s.stranger = s.add(t, "client", "veth"), s.add(t, "stranger", "veth")
	s.Programs = s.today
	s.restart(t, s.Daemon)
	s.checkNew(t, "new")
	if err := s.hasPolicies(t); err != nil {
		t.Error(err)
	}
}

// Work that a release has left unfinished is completed: a queued DEL, a lease, and the DEL of
// a namespace that mknetd has made.
func TestUnfinishedWork(t *testing.T) {
	for _, release := range releases {
		t.Run(release, func(t *testing.T) {
			s := newSite(t, release)
			c := s.Client(t)
			lease, err := c.Allocate(t.Context(), api.LeaseRequest{TTLSeconds: 600})
			if err != nil {
				t.Fatal(err)
			}
			request := api.CreateRequest{Attachment: endpoint.Attachment{Network: "own", ContainerID: "own", IfName: "eth0"}}
			own, err := c.Provision(t.Context(), api.ProvisionRequest{CreateRequest: request, Sandbox: endpoint.Sandbox{ID: "s", Generation: "1"}})
			if err != nil {
				t.Fatal(err)
			}
			s.add(t, "rested", "veth")
			s.del(t, "rested")
			s.Stop(t)
			if err := s.Del(t, s.made["stranger"]); err != nil {
				t.Fatal(err)
			}
			sample.Save(t, release, s.Dir+"/state", s.Dir+"/policy.d", s.Dir+"/cache", s.Config, s.DeferredDir)
			s.Programs = s.today
			s.Start(t)

			s.WaitDeleted(t, s.made["stranger"])
			request.ContainerID, request.Mode, request.Lease, request.NetnsPath = "leased", endpoint.Veth, lease.ID, netlab.New(t).Path()
			if ep, err := c.CreateEndpoint(t.Context(), request, nil); err != nil || ep.Address != lease.Address {
				t.Errorf("the lease of %s gives %s, %v", lease.Address, ep.Address, err)
			}
			if _, err := c.DeleteEndpoint(t.Context(), own.Endpoint.Generation); err != nil {
				t.Error(err)
			}
			if _, err := os.Stat(own.Endpoint.Namespace.Path); err == nil {
				t.Errorf("%s is left", own.Endpoint.Namespace.Path)
			}
		})
	}
}
