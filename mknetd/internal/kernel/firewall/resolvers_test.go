package firewall

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// An ADD's time can end between the write of iptables and its answer.
func TestUndoClosesTheResolverOfAFailedAdd(t *testing.T) {
	const resolver = "192.0.2.53"
	runIn(t, netlab.IPv4, "nft", func(t *testing.T, flavour string) {
		restore, err := exec.LookPath("iptables-nft-restore")
		netlab.Must(t, err)
		dir := t.TempDir()
		script := "#!/bin/sh\nlines=$(cat)\nprintf '%s\\n' \"$lines\" | " + restore + " \"$@\" || exit\n" +
			"case $lines in *" + resolver + "*) mkdir " + dir + "/failed 2>/dev/null && exit 4;; esac\nexit 0\n"
		netlab.Must(t, os.WriteFile(dir+"/iptables-nft-restore", []byte(script), 0o755))
		t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
		l := newLab(t, flavour)
		ep := testEndpoint(endpoint.NewGeneration(), 1)
		ep.DNS.Nameservers = []string{resolver}
		if err := l.fw.Add(ctx(t), ep); err == nil {
			t.Fatal("Add has not failed")
		}
		netlab.Must(t, l.fw.Remove(ctx(t), ep.Generation))
		if out := l.ipt("-t", "security", "-S"); strings.Contains(out, resolver) {
			t.Errorf("no child uses the resolver and it is open:\n%s", out)
		}
	})
}
