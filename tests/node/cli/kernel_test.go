package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// doctor tries features instead of reading the version, also without mknetd, and changes
// nothing on the host.
func TestDoctorProbesFeatures(t *testing.T) {
	n := node.New(t)
	n.DoctorSilent(t)
	n.Stop(t)
	before := netlab.Take()
	netlab.Run(t, "setarch", "--uname-2.6", n.Daemon, "doctor", "--config", n.Config, "--check", "kernel")
	if left := before.Left(); len(left) > 0 {
		t.Errorf("the probes have left %q", left)
	}

	t.Run("without the extensions of iptables", func(t *testing.T) {
		used := map[string]bool{}
		for _, m := range regexp.MustCompile(` -[mj] (\w+)`).FindAllStringSubmatch(netlab.Run(t, "iptables-save"), -1) {
			used[m[1]] = true
		}
		for _, builtIn := range []string{"tcp", "udp", "icmp"} {
			delete(used, builtIn)
		}
		libraries, _ := filepath.Glob("/usr/lib/*/xtables/*.so")
		dir := t.TempDir()
		var hidden []string
		for _, path := range libraries {
			if _, name, _ := strings.Cut(strings.TrimSuffix(filepath.Base(path), ".so"), "_"); used[name] {
				hidden = append(hidden, name)
			} else if err := os.Symlink(path, filepath.Join(dir, filepath.Base(path))); err != nil {
				t.Fatal(err)
			}
		}
		t.Setenv("XTABLES_LIBDIR", dir)
		n.DoctorNames(t, append(hidden, "iptables cannot use")...)
	})
}
