package plugin

import (
	"strings"
	"testing"

	"github.com/containernetworking/cni/pkg/types"
)

func TestMisspeltNestedKeyStopsOnlyADD(t *testing.T) {
	const misspelt = `"dns":{"servers":["192.0.2.53"]}`
	l := newLab(t)
	in := l.add()
	in.members = misspelt
	l.fails(in, types.ErrUnsupportedField, "dns.servers", `"nameservers"`)
	l.unchanged()

	in.members = `"dns":{"note\u001b":"ours"}`
	if out := l.ok(in); !strings.Contains(out.stderr, "warning: dns.note") || strings.Contains(out.stderr, "\x1b") {
		t.Errorf("standard error is %q, want a warning without control characters", out.stderr)
	}
	l.ok(invocation{verb: "DEL", members: misspelt})
	l.unchanged()
}
