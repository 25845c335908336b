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

func TestMissingCapabilityIsNamedFirst(t *testing.T) {
	n := node.Prepare(t)
	const container = "setpriv --bounding-set=-sys_admin,-net_admin,-bpf,-perfmon"
	const rootless = "unshare --map-root-user --net"
	for _, c := range []struct{ box, command, want string }{
		{container, "serve", "CAP_NET_ADMIN and CAP_SYS_ADMIN"},
		{container, "names", "CAP_NET_ADMIN and CAP_BPF"},
		{container, "doctor", "CAP_NET_ADMIN and CAP_SYS_ADMIN"},
		{container, "child run web --agent unix:///run/agent", "CAP_SYS_ADMIN"},
		{"setpriv --bounding-set=-net_admin", "doctor --check kernel", "lacks CAP_NET_ADMIN here"},
		{rootless, "doctor", "user namespace"},
	} {
		words := strings.Fields(c.box + " " + n.Daemon + " " + c.command + " --config " + n.Config)
		said, err := exec.Command(words[0], words[1:]...).CombinedOutput()
		out := string(said)
		first, rest, _ := strings.Cut(out, "\n")
		named := strings.Contains(first, c.want) && strings.Contains(rest, "--privileged")
		if err == nil || !named || strings.Contains(out, "CONFIG_") {
			t.Errorf("%s mknetd %s: %v, want %q first:\n%s", c.box, c.command, err, c.want, out)
		}
	}
}

func TestAdviceStartsTheDaemonOfThisMachine(t *testing.T) {
	n := node.Prepare(t)
	t.Setenv("SUDO_UID", "")
	wantAdvice := func(want string) {
		for _, command := range []string{"endpoints", "flows", "top", "ready", "doctor --check daemon"} {
			out, _ := exec.Command(n.Daemon, append(strings.Fields(command), "--config", n.Config)...).CombinedOutput()
			netlab.Contains(t, string(out), "-> start it: "+want)
		}
	}
	t.Setenv("PATH", filepath.Dir(n.Daemon)+":"+os.Getenv("PATH"))
	wantAdvice("mknetd serve --config " + n.Config + " & mknetd names --config " + n.Config + " &")
	netlab.Must(t, os.MkdirAll("/run/systemd/system", 0o755))
	defer os.RemoveAll("/run/systemd")
	netlab.Must(t, os.WriteFile("/run/systemd/system/mknetd.service", nil, 0o644))
	wantAdvice("systemctl start mknetd")
}

func TestUserGetsTheCure(t *testing.T) {
	d := newDesk(t)
	d.play(t, []scene{
		{"doctor", "mknetd doctor --check daemon", 0, "nothing is wrong"},
		{"a path", "mknetd doctor --cni-bin-dir ~/bin", 2, "run it as root"},
		{"no daemon", "mknetd endpoints --socket /run/none", 3, "start it: sudo -b /usr/local/sbin/mknetd serve"},
	})
	d.Stop(t)
	d.play(t, []scene{
		{"doctor behind sudo", "mknetd doctor --check daemon", 1, "start it: sudo -b /usr/local/sbin/mknetd serve"},
		{"flows behind sudo", "mknetd flows", 3, "start it: sudo -b /usr/local/sbin/mknetd serve"},
	})
	d.sudoers(t, "use_pty", "")
	d.play(t, []scene{{"sudo fails", "mknetd doctor", 2, "doctor needs root"}})
}
