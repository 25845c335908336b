package child

import (
	"os"
	"os/exec"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// Root in a child gets its files from a program beside the launcher, so it can do no more than a launcher.
// tests/real/twokernel tries the same from a real kernel.
func TestLauncherIsSandboxed(t *testing.T) {
	n := node.New(t)
	netlab.Must(t, netlab.EmptyDirectory("/var/lib/project", 0o777))
	netlab.Must(t, netlab.EmptyDirectory("/var/lib/open", 0o777))
	netlab.Must(t, os.WriteFile("/var/lib/open/roots", []byte("secret"), 0o600))
	const launcher = `exec > report 2> /dev/null; id -u; grep CapEff /proc/self/status
touch ../open/new && echo writes outside; cat ../open/roots; ip -br link | cut -d ' ' -f 1`

	v := newVM(t, n, "web")
	cmd := exec.Command(n.Daemon, v.arguments("--strict", "--exec", "true", "--agent", v.agentURL(),
		"--", "sh", "-c", launcher, "{cmdline}")...)
	cmd.Dir = "/var/lib/project"
	v.startCommand(cmd).ends(125, "never online")
	const want = "65534\nCapEff:\t0000000000000000\nlo\n"
	if got, err := os.ReadFile("/var/lib/project/report"); string(got) != want {
		t.Errorf("the launcher reports %q, %v; want %q", got, err, want)
	}
}

// The launcher of `run --child` has no vsock server if it uses vhost_vsock.
func TestPowerCutEndsAnSandboxedLauncher(t *testing.T) {
	n := node.New(t)
	netlab.Must(t, netlab.EmptyDirectory("/var/lib/project", 0o777))
	v := newVM(t, n, "web")
	cmd := exec.Command(n.Daemon, v.arguments("--strict", "--exec", "true", "--boot-timeout", "1s",
		"--agent", v.agentURL(), "--", "sh", "-c", "sleep 600", "{cmdline}")...)
	cmd.Dir = "/var/lib/project"
	v.startCommand(cmd).ends(125, "is not online after 1s")
}
