package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func saveFile(t *testing.T, path, text string) string {
	t.Helper()
	netlab.Run(t, "mkdir", "-p", filepath.Dir(path))
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestPolicyFilesAreReadWhole(t *testing.T) {
	n := node.New(t, "pools: [{name: pods, prefix: 10.90.0.0/24}]", "log.level: debug", `mtu: "1400"`)
	pod := n.AddPod(t, "p1", netlab.New(t)).Address.String()
	policy := func(args ...string) (string, error) {
		return netlab.Try(n.Daemon, append([]string{"policy", "--config", n.Config}, args...)...)
	}
	wide := "\xff\xfe" + strings.Join(strings.Split(strings.ReplaceAll(denied, "\n", "\r"), ""), "\x00") + "\x00"
	good := saveFile(t, n.Dir+"/good.yaml", wide)
	bomb := saveFile(t, n.Dir+"/bomb.yaml", "a: &a "+strings.Repeat("x", 60000)+"\nb: ["+strings.Repeat("*a,", 20000)+"]")
	if _, err := policy("apply", "-f", good, "-f", bomb); err == nil || !strings.Contains(err.Error(), "bomb.yaml: text: line 2: aliases") {
		t.Errorf("a good and a bad file: got %v", err)
	}
	empty := saveFile(t, n.Dir+"/empty.yaml", "# nothing\n")
	said, err := exec.Command(n.Daemon, "policy", "--config", n.Config, "apply", "--dry-run", "-f", good, "-f", empty).CombinedOutput()
	if err == nil || !strings.Contains(string(said), "empty.yaml: refused") {
		t.Errorf("a good and an empty file: got %v: %s", err, said)
	}
	netlab.MustPing(t, nil, pod)
	if _, err := policy("apply", "-f", good); err != nil {
		t.Fatal(err)
	}
	netlab.MustNotPing(t, nil, pod)
	if _, err := policy("delete", "acl/shut", "attachment/shut"); err != nil {
		t.Fatal(err)
	}

	saveFile(t, n.Dir+"/policy.d/shut", wide)
	n.DoctorNames(t, "policy.d/shut is not read")
	netlab.MustPing(t, nil, pod)
	netlab.Run(t, "mv", n.Dir+"/policy.d/shut", n.Dir+"/policy.d/shut.YAML")
	n.AwaitRepair(t)
	n.DoctorSilent(t)
	netlab.MustNotPing(t, nil, pod)
}

func TestRouteReadsAnOwnPolicyAsTheCommandDoes(t *testing.T) {
	n := node.New(t, podPool)
	url := "http://mknetd/v1/endpoints/" + n.AddPod(t, "p1", netlab.New(t)).Generation.String() + "/policy"
	for text, want := range map[string]string{
		"\ufeff{\"egressDefault\": \"reject\"}\r\n":   `"created"`,
		"{\n\"egress\": [\n{\"protocol\": \"tpc\"}]}": "line 3",
		"null": "INVALID_ARGUMENT",
	} {
		wantMatch(t, netlab.Run(t, "curl", "-sS", "--unix-socket", n.Socket, "-T", saveFile(t, n.Dir+"/own.json", text), url), want)
	}
}

func TestConfigCheckWarns(t *testing.T) {
	n := node.Prepare(t, "resolver.nameservers: [192.0.2.53, 127.0.0.53]", "flows.file: /run", "egress: typo0")
	said, err := exec.Command(n.Daemon, "config", "check", n.Config, "--policy-dir", n.Config, "--socket", "/run/"+strings.Repeat("s", 100)).CombinedOutput()
	for _, want := range []string{
		"127.0.0.53 is a loopback address", "is not a directory", "not a regular file",
		"typo0", "too long for the DNS proxy", "is valid",
	} {
		if err != nil || !strings.Contains(string(said), want) || strings.Contains(string(said), "192.0.2.53") {
			t.Errorf("got %v, %s; want %q", err, said, want)
		}
	}
}

func TestConfigCheckRefusesWhatServeRefuses(t *testing.T) {
	n := node.Prepare(t)
	plain := saveFile(t, n.Dir+"/plain", "text")
	readOnly := t.TempDir()
	netlab.Run(t, "mount", "-n", "-t", "tmpfs", "-o", "ro,mode=755", "none", readOnly)
	defer netlab.Run(t, "umount", "-n", readOnly)
	for _, c := range []struct{ flags, want string }{
		{"--socket-group nosuch", "nosuch"},
		{"--tcp-address 127.0.0.1:9465 --tcp-certificate /no/a --tcp-key /no/b --tcp-client-ca /no/c", "/no/a"},
		{"--socket " + plain, "is not a socket"},
		{"--socket /run/no/such/mknetd.sock", "/run/no"},
		{"--state-dir " + plain, plain},
		{"--state-dir " + filepath.Dir(saveFile(t, n.Dir+"/shared/other", "")), "has other files"},
		{"--socket /run/same --state-dir /run/same/state", "cannot be a socket"},
		{"--state-dir " + readOnly + "/lib/state", "read-only"},
		{"--socket " + readOnly + "/s", "read-only"},
		{"--kubernetes-kubeconfig /no/kube", "/no/kube"},
	} {
		for _, command := range []string{"config check ", "serve --config "} {
			_, err := netlab.Try(n.Daemon, strings.Fields(command+n.Config+" "+c.flags)...)
			if err == nil {
				t.Errorf("%s accepts %s", command, c.flags)
			} else if _, said, _ := strings.Cut(err.Error(), "exit status"); !strings.Contains(said, c.want) {
				t.Errorf("got %v, want %q", err, c.want)
			}
		}
	}
	legacy := saveFile(t, n.Dir+"/legacy.yaml", netlab.Run(t, "cat", n.Config)+"\nfirewall: legacy\n")
	_, err := netlab.Try("env", "PATH=/nowhere", n.Daemon, "config", "check", legacy)
	if err == nil || !strings.Contains(err.Error(), "iptables-legacy") {
		t.Errorf("got %v, want the missing program", err)
	}
	netlab.Run(t, "install", "-d", "-m", "0755", n.Dir+"/state") // serve makes it private
	netlab.Run(t, n.Daemon, "config", "check", n.Config)
	n.Start(t)
	netlab.Run(t, n.Daemon, "config", "check", n.Config)
}

// A command that misread the key socket would ask the default one, so perhaps another mknetd.
func TestCommandsReadTheSocketAsServeDoes(t *testing.T) {
	n := node.New(t)
	key := "socket: " + n.Socket + "\n"
	wide := strings.Join(strings.Split(key, ""), "\x00") + "\x00"
	_, err := netlab.Try(n.Daemon, "endpoints", "--config", saveFile(t, n.Dir+"/other.yaml", wide))
	if err == nil || !strings.Contains(err.Error(), "save the file as UTF-8") {
		t.Errorf("UTF-16 without a mark: got %v", err)
	}
	for _, text := range []string{
		"# B\xfcro\n" + key, "---\n---\n" + key, "\xff\xfe" + wide,
		key + "mtu: 1\nmtu: 2\n", key + "pools: [\n",
	} {
		if _, err := netlab.Try(n.Daemon, "endpoints", "--config", saveFile(t, n.Dir+"/other.yaml", text)); err != nil {
			t.Errorf("%q: %v", text, err)
		}
	}
}
