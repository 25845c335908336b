package firewall

import (
	"os"
	"strings"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

func TestLayoutWhileIptablesHangs(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"iptables", "iptables-nft"} {
		script := "#!/bin/sh\necho called >>" + dir + "/calls\nexec sleep 600\n"
		netlab.Must(t, os.WriteFile(dir+"/"+name, []byte(script), 0o755))
	}
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	if got := FindLayout(ctx(t), endpoint.IPv4, "nft"); got != UsualLayout(endpoint.IPv4, "nft") {
		t.Errorf("got %+v, want the usual layout", got)
	}
	calls, _ := os.ReadFile(dir + "/calls") // a busy machine may not have started the first
	if n := strings.Count(string(calls), "called"); n > 1 {
		t.Errorf("FindLayout has waited for %d programs, want one", n)
	}
}

// The commands for an operator follow the rules into mangle, and leave out a NAT that no packet meets.
func TestLayoutWithoutSecurityAndNAT(t *testing.T) {
	for _, flavour := range []string{"nft", "legacy"} {
		runIn(t, netlab.IPv6, flavour, func(t *testing.T, flavour string) {
			l := newLab(t, flavour, func(c *Config) { c.Routed6 = true })
			_, err := l.fw.Purge(ctx(t))
			netlab.Must(t, err)
			l.fw.guard = "mangle"
			l.share()
			ep := l.child(1).ep
			layout := FindLayout(ctx(t), endpoint.IPv6, flavour)
			netlab.Contains(t, netlab.Shell(t, "set -e;"+strings.Join(layout.ShowVerdicts(ep), ";")), toChildVerdict)
			if nat := layout.ShowNAT(ep); nat != nil {
				t.Errorf("IPv6 is routed, but the commands for NAT are %q", nat)
			}
		})
	}
}
