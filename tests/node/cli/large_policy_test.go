package cli

import (
	"context"
	"debug/buildinfo"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"time"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// 13 kB of aliases stand for 243,000 peers. mknetd enforces them within 512 MiB, refuses a set
// beyond its limit, and still has the last good one after a restart.
func TestLargePolicyInLittleMemory(t *testing.T) {
	n := node.Prepare(t, podPool)
	limitMemory(t, n, 512)
	n.Start(t)
	pod := netlab.New(t)
	n.AddPod(t, "p1", pod)
	var peers strings.Builder
	for i := range 256 {
		fmt.Fprintf(&peers, "{cidr: 198.51.100.%d/32},", i)
	}
	spec := "{egress: [&r {to: [" + peers.String() + "], protocol: tcp}" + strings.Repeat(", *r", 950) + "]}"
	if got := runWithInput(t, n, groupFor("{name: p1}", spec), "policy apply -f -"); got.status != 0 {
		t.Fatalf("%+v", got)
	}
	long := strings.ReplaceAll(peers.String(), "cidr: 198.51.100.", "domain: "+strings.Repeat(strings.Repeat("x", 58)+".", 4)+"n")
	more := "{apiVersion: mknet.internal/v1, kind: SecurityGroup, metadata: {name: more}, spec: {egress: [&r {to: [" +
		strings.ReplaceAll(long, "/32", ".test") + "]}" + strings.Repeat(", *r", 180) + "]}}"
	// This call may wait while mknetd reads the first document back.
	// On a busy machine that takes longer than the command's timeout.
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	_, err := n.Client(t).ApplyPolicy(ctx, api.PolicyApplyRequest{Manifest: more})
	if api.CodeOf(err) != api.ResourceExhausted || !strings.Contains(err.Error(), "aliases written out") {
		t.Errorf("a second large document: %v", err)
	}
	n.Stop(t)
	saveFile(t, n.Dir+"/policy.d/a-typo.yaml", "kind: [")
	n.Start(t)
	netlab.MustConnect(t, pod, netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80"))
	netlab.MustNotPing(t, pod, netlab.InternetAddr)
}

// limitMemory lets the node start mknetd under ulimit -d. That limit would also count the race detector's
// shadow memory, so such a build only gets the same aim for its garbage collector.
func limitMemory(t *testing.T, n *node.Node, mebibytes int) {
	t.Helper()
	build, err := buildinfo.ReadFile(n.Daemon)
	netlab.Must(t, err)
	limit := fmt.Sprintf("ulimit -d %d", mebibytes<<10)
	if slices.Contains(build.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		limit = fmt.Sprintf("export GOMEMLIMIT=%dMiB", mebibytes)
	}
	script := n.Dir + "/limited"
	netlab.Must(t, os.WriteFile(script, fmt.Appendf(nil, "#!/bin/sh\n%s\nexec %s \"$@\"\n", limit, n.Daemon), 0o700))
	n.Daemon = script
}
