package cli

// These tests use the commands, flags and keys that only release 0.1 documents.

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/spec/client"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/process"
	"mknet/tests/lab/suite"
)

const podPool = "pools: [{name: pods, prefix: 10.90.0.0/24}]"

func wantMatch(t *testing.T, text, pattern string) {
	t.Helper()
	if !regexp.MustCompile(pattern).MatchString(text) {
		t.Errorf("want %q in:\n%s", pattern, text)
	}
}

func TestOldCommands(t *testing.T) {
	n := node.New(t, podPool, "auditInterval: 0", "firewall: auto", "deferredDelDir: /var/lib/mknet/deferred-del")
	sandbox := netlab.New(t)
	n.AddPod(t, "p1", netlab.New(t))
	n.AddPod(t, "p2", netlab.New(t))
	child := n.Add(t, "c1", sandbox, "eth0")
	if _, err := n.Client(t).ApplyPolicy(within(t), api.PolicyApplyRequest{Manifest: onlyPort80}); err != nil {
		t.Fatal(err)
	}
	bundle := t.TempDir() + "/bundle.tar.gz"
	for _, c := range []struct {
		line   string
		status int
		want   string
	}{
		{"inventory", 0, `recorded +veth .*` + child.Generation.Short()},
		{"explain --from p1 --to p2:80", 0, `(?s)spec.ingress\[0\].*PASSES`},
		{"explain --from p1:4000 --to p2:81 --rules -o json", 1, `(?s)small packet.*"verdict": "dropped"`},
		{"explain --from 198.51.100.1 --to p2:81", 1, `DROPPED: the policy`},
		{"explain --from nobody --to p2", 4, `nobody`},
		{"policy explain --from p1 --to p2 --port 80", 0, `302 sg pass +web spec.ingress\[0\].*\n.*: allowed`},
		{"policy explain --from p1 --to p2:80 --proto udp", 0, `303 sg drop +web .*\n.*: denied`},
		{"policy explain --from p1 --to p2:80 --port 81", 4, `another port`},
		{"trace --from p1 --to p2 --port 81 --probe -o json", 1, `^{"begin".*\n{"event".*"code":503(.*\n)+{"end".*"dropped"`},
		{"trace --from p1 --to p2 --timeout 1s -o tree", 1, `UNKNOWN`},
		{"trace --from p1", 2, `--to`},
		{"top --pages 1 --sort drops --limit 1", 0, `READY +mknet/p2/eth0 .* [1-9]\d* +-\nand 2 more`},
		{"events --generation " + child.Generation.Short(), 0, `(?s)^\S+ \w+ allocating mknet/c1/eth0.*made +veth.*created .* by mk-cni`},
		{"endpoints --container-id p2 --if-name eth0", 0, `^NAME.*\np2 .*\n$`},
		{"bpf dump endpoints --log-level info --firewall auto", 0, `10.90.0.2`},
		{"doctor --list", 0, `objects`},
		{"doctor --check socket,forwarding --bundle " + bundle, 0, `nothing is wrong`},
		{"doctor --check socket --bundle " + bundle, 2, `exists`},
		{"bind --netns " + sandbox.Path() + " --sandbox s --sandbox-generation 1", 0, `"nonce": "\w{32}"`},
	} {
		wantMatch(t, command(t, n, c.status, c.line), c.want)
	}
	wantMatch(t, netlab.Run(t, "tar", "-xzOf", bundle), `(?s)nothing is wrong.*"p2".*# HELP.*MKNET`)
	wantMatch(t, netlab.Run(t, "curl", "-sS", "--unix-socket", n.Socket, "-H", "Content-Type: application/json",
		"-d", `{"from": "p1", "to": "p2", "port": 80, "probe": true}`, "http://mknetd/v1/trace"), `(?s)^{"begin".*\n{"end".*"passes"`)

	command(t, n, 0, "policy set p1 -f "+saveFile(t, n.Dir+"/own.yaml", "{egressDefault: reject, egress: [{to: [{domain: example.org}]}]}"))
	wantMatch(t, command(t, n, 0, "policy explain --from p1 --to p2:80"), `sg drop .* domain .*\n.*: denied`)
	wantMatch(t, command(t, n, 1, "explain --from 198.51.100.1 --to p1:80"), `DROPPED: the policy`)

	sandbox.Run(t, "ip", "link", "del", "eth0")
	wantMatch(t, command(t, n, 1, "inventory"), `missing +tun`)
	if err := n.Del(t, child); err != nil {
		t.Error(err)
	}
}

func TestOldNamesAreHidden(t *testing.T) {
	suite.Quick(t)
	old := regexp.MustCompile(`(?m)^ +(version|inventory|events|explain|bind|state|--takeover|--firewall|--from|--bound) `)
	for _, line := range []string{"mknetd", "mknetd serve", "mknetd trace", "mk-shim", "mk-shim run", "mk-agent"} {
		words := strings.Fields(line + " --help")
		program := netlab.Program(t, words[0])
		if found := old.FindString(netlab.Output(t, program, words[1:]...)); found != "" {
			t.Errorf("%s: the help has %s", line, found)
		}
		version := strings.Fields(netlab.Output(t, program, "--version"))
		wantMatch(t, netlab.Output(t, program, "version"), regexp.QuoteMeta(version[len(version)-1]))
	}
}

func TestFollowEventsAndTakeOver(t *testing.T) {
	n := node.New(t, podPool)
	err := n.Client(t).Follow(within(t), api.EventsAfter{}, func(ev api.Event) error {
		switch ev.What {
		case "started":
			n.AddPod(t, "p1", netlab.New(t))
		case "created":
			return io.EOF
		}
		return nil
	})
	if !errors.Is(err, io.EOF) {
		t.Fatalf("no event of the new pod: %v", err)
	}
	command(t, n, 2, "serve --takeover --socket-group no-such-group") // the first mknetd stays
	var next *process.Process
	err = n.Client(t).Follow(within(t), api.EventsAfter{}, func(api.Event) (err error) {
		if next == nil {
			next, err = process.Start(n.Dir+"/next.log", exec.Command(n.Daemon, "serve", "--takeover", "--config", n.Config))
		}
		return err
	})
	if next == nil || !errors.Is(err, client.ErrUnreachable) {
		t.Fatalf("the first mknetd must end with the takeover: %v", err)
	}
	netlab.Eventually(t, node.Patience, process.Answers(n.Socket))
	n.Stop(t) // checks its exit status
	wantMatch(t, command(t, n, 0, "endpoints"), `p1 .*READY`)
	if err := next.Stop(); err != nil {
		t.Error(err)
	}
	n.Start(t)
}

func TestOldShimFlags(t *testing.T) {
	n := node.New(t)
	ep := n.Add(t, "c1", netlab.New(t), "eth0")
	child := n.BootAlone(t, ep, "1")
	args := append([]string{"-c", `"$@" --priority 3 --parent-death & wait`, "sh", n.Shim}, child.ShimArgs()...)
	parent, err := process.Start(n.Dir+"/parent.log", exec.Command("sh", args...))
	if err != nil {
		t.Fatal(err)
	}
	child.WaitLink(t)
	wantMatch(t, netlab.Run(t, "ps", "-L", "-o", "ni=", strconv.Itoa(n.Endpoint(t, ep.Generation).Binding.Shim.PID)), `^(\s*3)+\s*$`)
	parent.Signal(os.Kill)
	if !process.Until(node.Patience, func() bool { return n.Endpoint(t, ep.Generation).Binding == nil }) {
		t.Error("the shim outlives its parent")
	}
}

// With ipamLink the plugin sees the host's link, and no GC, which would release all leases.
func TestIPAMLink(t *testing.T) {
	n, dir := node.New(t), t.TempDir()
	const plugin = `#!/bin/sh
[ "$CNI_NETNS" -ef /proc/self/ns/net ] && echo "$CNI_COMMAND $CNI_CONTAINERID $CNI_IFNAME" >>"$0.calls"
echo '{"cniVersion": "1.1.0", "ips": [{"address": "10.92.0.9/24"}]}'`
	if err := os.WriteFile(dir+"/lease", []byte(plugin), 0o700); err != nil {
		t.Fatal(err)
	}
	call := node.Call{ContainerID: "p1", IfName: "eth0", Netns: netlab.New(t).Path(), Env: []string{"CNI_PATH=" + dir}, Config: map[string]any{
		"mode": "veth", "ipam": map[string]any{"type": "lease"}, "ipamLink": "lan0",
		"cni.dev/valid-attachments": []any{map[string]any{"containerID": "p1", "ifname": "eth0"}},
	}}
	for _, call.Verb = range []string{"ADD", "GC", "DEL"} {
		if _, err := n.CNI(t, call); err != nil {
			t.Fatalf("%s: %v", call.Verb, err)
		}
	}
	wantMatch(t, netlab.Run(t, "cat", dir+"/lease.calls"), `^ADD p1.eth0 lan0\nDEL p1.eth0 lan0\s*$`)
}

func TestStateBackup(t *testing.T) {
	n, file := node.New(t, podPool), t.TempDir()+"/state.json"
	ep := n.AddPod(t, "p2", netlab.New(t))
	if _, err := n.Client(t).ApplyPolicy(within(t), api.PolicyApplyRequest{Manifest: onlyPort80}); err != nil {
		t.Fatal(err)
	}
	cfg, err := n.Client(t).Config(within(t))
	if err != nil {
		t.Fatal(err)
	}
	wantMatch(t, command(t, n, 4, "state check"), "still runs")
	n.Stop(t)
	command(t, n, 0, "state export "+file)
	command(t, n, 4, "state export "+file)
	netlab.Run(t, "truncate", "-cs", "9", cfg.StateDir+"/endpoints/"+ep.Generation.String()+".json", cfg.StateDir+"/policies/accepted.json")
	wantMatch(t, command(t, n, 1, "state check"), "0 endpoints, 0 documents: 2 faults")
	wantMatch(t, command(t, n, 4, "state import "+file), "--force")
	command(t, n, 4, "state import --force "+n.Config)
	wantMatch(t, command(t, n, 0, "state import --force "+file), "kept as")
	wantMatch(t, command(t, n, 0, "state check"), "1 endpoints, 2 documents: 0 faults")
	n.Start(t)
	wantMatch(t, command(t, n, 0, "policy explain --from 198.51.100.1 --to p2:81"), "denied")
	if err := n.Check(t, ep); err != nil {
		t.Error(err)
	}
}
