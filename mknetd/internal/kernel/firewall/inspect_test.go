package firewall

import (
	"strings"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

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
