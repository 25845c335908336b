package plugin

import (
	"strings"
	"testing"

	"github.com/containernetworking/cni/pkg/types"
)

func TestMisspeltPolicyKeyStopsOnlyADD(t *testing.T) {
	const misspelt = `"runtimeConfig":{"polcy":{"egressDefault":"deny"}}`
	l := newLab(t)
	in := l.add()
	in.members = misspelt
	l.fails(in, types.ErrUnsupportedField, "runtimeConfig.polcy", `"policy"`)
	l.unchanged()

	in.members = `"dns":{"note\u001b":"ours","searches":["corp.example"]}`
	if out := l.ok(in); !strings.Contains(out.stderr, "warning: dns.note") || strings.Contains(out.stderr, "\x1b") {
		t.Errorf("standard error is %q, want a warning without control characters", out.stderr)
	}
	l.ok(invocation{verb: "DEL", members: misspelt})
	l.unchanged()
}
