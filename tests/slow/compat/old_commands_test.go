//go:build compat

package compat

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Today's mknetd restores a node from a backup of release 0.1, and then answers the commands of
// that release's own program.
func TestBackupAndCommandsOfTheFirstRelease(t *testing.T) {
	n := node.Prepare(t, "pools: [{name: pods, prefix: 10.90.0.0/24}]")
	today, old, dir := n.Programs, programs(t, releases[0]), t.TempDir()
	run := func(program, line, want string) {
		t.Helper()
		out, err := exec.Command(program, append(strings.Fields(line), "--config", n.Config)...).CombinedOutput()
		if !strings.Contains(string(out), want) || want == "" && err != nil {
			t.Errorf("%s %s: %v, want %q in:\n%s", program, line, err, want, out)
		}
	}
	const closed = `{apiVersion: mknet/v1, kind: SecurityGroup, metadata: {name: web}, spec: {ingress: [{protocol: icmp}]}}
---
{apiVersion: mknet/v1, kind: Attachment, metadata: {name: web}, spec: {securityGroupRefs: [{name: web}], endpoints: [{name: p2}]}}`
	if err := os.WriteFile(dir+"/policy.yaml", []byte(closed), 0o600); err != nil {
		t.Fatal(err)
	}
	n.Programs = old
	n.Start(t)
	n.AddPod(t, "p1", netlab.New(t))
	n.AddPod(t, "p2", netlab.New(t))
	run(old.Daemon, "policy apply -f "+dir+"/policy.yaml", "created")
	cfg, err := n.Client(t).Config(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	n.Stop(t)
	run(old.Daemon, "state export "+dir+"/backup", "")
	run(today.Daemon, "state check", "2 endpoints, 2 documents: 0 faults")
	netlab.Run(t, "truncate", "-s", "100", cfg.StateDir+"/state.db")
	run(today.Daemon, "state import --force "+dir+"/backup", "2 endpoints, 2 documents")
	n.Programs = today
	n.Start(t)
	for line, want := range map[string]string{
		"inventory":                           "recorded",
		"events":                              "started",
		"top --pages 1":                       "mknet/p2/eth0",
		"policy get":                          " api ",
		"policy explain --from p1 --to p2:80": ": denied",
		"explain --from p1 --to p2":           "PASSES",
		"trace --from p1 --to p2 --port 80 --probe": "DROPPED",
	} {
		run(old.Daemon, line, want)
	}
}
