//go:build compat

package compat

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Endpoints with every option are healthy after an upgrade, and their DEL leaves nothing.
func TestEveryKindOfEndpoint(t *testing.T) {
	const limits = `"runtimeConfig": {"bandwidth": {"ingressRate": 80000000, "ingressBurst": 8000000, "egressRate": 80000000, "egressBurst": 8000000}}`
	for _, release := range releases {
		t.Run(release, func(t *testing.T) {
			s := newSite(t, release)
			var calls []node.Call
			for id, keys := range map[string]string{
				"shaped-pod":   `"mode": "veth", ` + limits,
				"shaped-child": limits,
				"strict-pod":   `"mode": "veth", "hostAccess": "deny", "ipMasq": false, "mtu": 1300, "runtimeConfig": {"mac": "02:00:00:00:00:07"}`,
				"open-child":   `"hostAccess": "allow", "podAccess": "allow", "dns": {"nameservers": ["` + netlab.HostAddr + `"]}`,
				"delegated":    `"mode": "veth", "ipam": {"type": "host-local", "subnet": "10.92.0.0/24", "dataDir": "` + s.Dir + `/ipam"}`,
				"second":       `"name": "second"`,
			} {
				c := node.Call{ContainerID: id, Netns: netlab.New(t).Path(), IfName: "eth1", Env: []string{"CNI_PATH=" + filepath.Dir(netlab.Program(t, "host-local"))}}
				if id == "second" {
					c.Netns = s.made["kid"].Namespace.Path
				}
				if err := json.Unmarshal([]byte("{"+keys+"}"), &c.Config); err != nil {
					t.Fatal(err)
				}
				c.Config["prevResult"] = s.AddResult(t, c)
				calls = append(calls, c)
			}
			s.Programs = s.today
			s.restart(t, s.Daemon)
			s.checkKept(t)
			for _, c := range calls {
				if c.Config["mode"] == "veth" {
					if _, err := netlab.TryIn(c.Netns, "ping", "-c1", "-W30", netlab.InternetAddr); err != nil {
						t.Errorf("%s: %v", c.ContainerID, err)
					}
				}
				for _, c.Verb = range []string{"CHECK", "DEL"} {
					if _, err := s.CNI(t, c); err != nil {
						t.Errorf("%s of %s: %v", c.Verb, c.ContainerID, err)
					}
				}
			}
		})
	}
}

// The first release loaded no eBPF on a node without pods and policies.
func TestMigrationOfChildrenOnly(t *testing.T) {
	n := node.Prepare(t)
	today := n.Programs
	n.Programs = programs(t, firstRelease)
	n.Start(t)
	child := n.Boot(t, n.Add(t, "kid", netlab.New(t), "eth0"), "boot-1")
	flows := netlab.NewFlows(t)
	flows.Allow("child to internet", child.Namespace, n.Internet, netlab.InternetAddr+":80")
	flows.Forbid("child to host", child.Namespace, nil, netlab.HostAddr+":81")
	flows.Pause(func() {
		n.Stop(t)
		n.Programs = today
		n.Start(t)
	})
	n.CheckRecords(t)
	// The old record gets the host's DNS servers a moment later. If today's shim ran before, it would reconnect for them.
	netlab.Eventually(t, node.Patience, func() error {
		if len(n.Endpoint(t, child.Endpoint.Generation).DNS.Nameservers) == 0 {
			return errors.New("the record has no DNS servers")
		}
		return nil
	})
	flows.Pause(func() { // today's shim takes over the old binding and the old agent
		child.Shim.Kill()
		child.StartShim(t)
	})
	flows.Stop()
	netlab.Contains(t, netlab.Run(t, "cat", child.ResolvConf), "nameserver "+netlab.InternetAddr)
}

// The plugin bandwidth has taken the place of a clsact on a pod's link, so mknetd uses tcx.
func TestMigrationOfLinkWithIngressQdisc(t *testing.T) {
	s := newSite(t, firstRelease)
	netlab.Run(t, "tc", "qdisc", "replace", "dev", s.made["web-1"].HostLink, "ingress")
	s.startFlows(t)
	s.pause(func() { s.restart(t, s.today.Daemon) })
	s.stopFlows()
	if node.HasTCX() {
		s.checkDoctor(t)
	} else if s.Check(t, s.made["web-1"]) == nil {
		t.Error("the kernel has no tcx, and CHECK passes for a pod without its programs")
	}
}

// If the new rules cannot be written, the fence stays until a start succeeds.
func TestMigrationFailsClosed(t *testing.T) {
	s := newSite(t, firstRelease)
	s.startFlows(t)
	restore, err := exec.LookPath("iptables-restore")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	script := "#!/bin/sh\nrules=$(cat)\ncase $rules in *:MKNET-NEW*) echo no memory >&2; exit 1; esac\necho \"$rules\" | " + restore + " \"$@\"\n"
	if err := os.WriteFile(dir+"/iptables-restore", []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	s.pause(func() {
		s.Stop(t)
		s.Programs = s.today
		if err := s.TryStart(t, "PATH="+dir+":"+os.Getenv("PATH")); err == nil || !strings.Contains(err.Error(), "may be cut off") {
			t.Fatalf("got %v, want a failed start", err)
		}
		netlab.MustNotPing(t, s.child.Namespace, netlab.InternetAddr)
		s.Start(t)
	})
	s.checkMigrated(t)
	s.stopFlows()
}
