package cli

import (
	"errors"
	"os/exec"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// reply is what a script gets from a command.
type reply struct {
	stdout, stderr string
	status         int
}

func runWithInput(t *testing.T, n *node.Node, stdin, line string) reply {
	t.Helper()
	var stdout, stderr strings.Builder
	cmd := exec.Command(n.Daemon, append(strings.Fields(line), "--config", n.Config)...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &stdout, &stderr
	if err := cmd.Run(); err != nil && !errors.As(err, new(*exec.ExitError)) {
		t.Fatal(err)
	}
	return reply{stdout.String(), stderr.String(), cmd.ProcessState.ExitCode()}
}

func groupFor(selector, spec string) string {
	return "{apiVersion: mknet.internal/v1, kind: SecurityGroup, metadata: {name: g}, spec: " + spec + "}\n---\n" +
		"{apiVersion: mknet.internal/v1, kind: Attachment, metadata: {name: g}, spec: {securityGroupRefs: [{name: g}], endpoints: [" + selector + "]}}\n"
}

func TestCommandsHitOnlyWhatTheyName(t *testing.T) {
	n := node.New(t, podPool)
	pod := netlab.New(t)
	ep := n.AddPod(t, "job-10", pod)
	server := netlab.ServeTCP(t, n.Internet, netlab.InternetAddr+":80")
	if got := runWithInput(t, n, "egressDefault: reject", "policy set "+ep.Generation.Short()+" -f -"); got.stdout != "endpoint/job-10 created\n" || got.status != 0 {
		t.Fatalf("by the beginning of the generation: %+v", got)
	}
	for _, line := range []string{
		"policy set job-1 -f -", "policy remove job-1", "policy show job-1", "flows job-1", "endpoints job-1",
		"trace job-1 " + netlab.InternetAddr, "bandwidth job-1 1mbit",
	} {
		if got := runWithInput(t, n, "egressDefault: allow", line); got.status != 4 || got.stdout != "" || !strings.Contains(got.stderr, "job-1") {
			t.Errorf("%s: %+v, want a refusal", line, got)
		}
	}
	netlab.MustNotConnect(t, pod, server)
	// 080 is no octal number, so the flag is read in decimal.
	netlab.Eventually(t, node.Patience, func() error {
		if got := runWithInput(t, n, "", "flows job-10 --port 080 --since 1d"); !strings.Contains(got.stdout, server) {
			return errors.New(got.stdout + got.stderr)
		}
		return nil
	})

	runWithInput(t, n, "", "policy remove job-10")
	netlab.MustConnect(t, pod, server)
	runWithInput(t, n, groupFor(`{network: "*", namespace: "*"}`, "{egressDefault: reject}"), "policy apply -f -")
	netlab.MustNotConnect(t, pod, server)
}

func TestRulesThatCannotWorkGetAWarning(t *testing.T) {
	n := node.New(t, podPool)
	closed := node.Keys{"policy": node.Keys{"egressDefault": "reject"}}
	n.AddPod(t, "strict", netlab.New(t), node.Keys{"hostAccess": "deny", "policy": closed["policy"]})
	n.AddPod(t, "free", netlab.New(t), closed)
	check := func(name, fields, want string) {
		t.Helper()
		spec := "{ingress: [{protocol: icmp}], " + fields + "}"
		for line, text := range map[string]string{"policy set " + name + " -f -": spec, "policy apply --dry-run -f -": groupFor("{name: "+name+"}", spec)} {
			got := runWithInput(t, n, text, line)
			if got.status != 0 || strings.Contains(got.stdout, "warning") || !strings.Contains(got.stderr, want) || strings.Count(got.stderr, "\n") != min(1, len(want)) {
				t.Errorf("%s of %s: %+v, want the warning %q", line, spec, got, want)
			}
		}
	}
	const host, site = "egress: [{to: [{cidr: " + netlab.HostAddr + "/32}], protocol: tcp, ports: [{port: 3128}]}]", "egress: [{to: [{domain: a.test}]}]"
	check("strict", host, "`hostAccess: allow`")
	check("free", host, "")
	check("strict", strings.Replace(host, "3128", "53", 1), "")
	check("strict", "egress: [{to: [{cidr: 0.0.0.0/0}]}]", "")
	check("free", "egressDefault: allow, "+host, "allow has no effect")
	check("free", site, "the DNS proxy does not run")
	check("free", "egressDefault: reject", "the DNS proxy does not run")
	n.StartNames(t)
	check("free", site, "")
}

func TestConfigCheckReadsThePolicies(t *testing.T) {
	n := node.Prepare(t, podPool)
	const acl = "{apiVersion: mknet.internal/v1, kind: NetworkACL, metadata: {name: a}, spec: {egress: [{priority: 10, action: deny, protocol: udp}]}}\n---\n" +
		"{apiVersion: mknet.internal/v1, kind: Attachment, metadata: {name: a}, spec: {networkACLRef: {name: a}, pools: [pods]}}"
	for _, c := range []struct {
		text, want string
		status     int
	}{
		{strings.Replace(acl, "10", "010", 1), "a.yaml: line 1", 2},
		{strings.Replace(acl, "pods", "typo", 1), `pool "typo" is not configured`, 2},
		{acl, "a.yaml: NetworkACL/a: spec.egress: only denies", 0},
	} {
		saveFile(t, n.Dir+"/policy.d/a.yaml", c.text)
		if got := runWithInput(t, n, "", "config check"); got.status != c.status || !strings.Contains(got.stderr, c.want) {
			t.Errorf("got %+v, want status %d and %q", got, c.status, c.want)
		}
	}
	n.Start(t)
}
