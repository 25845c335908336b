package datapath

import (
	"strings"
	"testing"

	"mknet/tests/lab/suite"
)

// Scripts read these names, so a new name in the C sources must not change them.
func TestDumpNamesFlags(t *testing.T) {
	suite.Quick(t)
	for _, c := range []struct {
		field string
		value uint64
		want  string
	}{
		{"point.flags", 0x1fbf, "EGRESS,INGRESS,PROBES,REJECT,AUDIT,ONLY_LISTED,TLS,ACL_NAMES,GROUP_NAMES,ADMIN_NAMES,NETWORK_NAMES,BASELINE_NAMES"},
		{"point.flags", 1 << 20, "1048576"},
		{"endpoint.flags", 0x1f07, "STACK_ONLY,PASS_OTHER,IPV6,GUARDED,CHILD,NO_HOST,ROUTED,ROUTED6"},
		{"ct.flags", 0x7f, "REPLY,FIN,ACK,PROBE,OVERFLOW,ONE_SIDED,TOLD_RESET"},
		{"ct.flags", 0, "NONE"},
		{"ct.state", 0, "0"},
		{"ct.state", 3, "FIN_WAIT"},
	} {
		_, name, _ := strings.Cut(c.field, ".")
		if got := (Field{Name: name, Value: c.value, names: fieldNames()[c.field]}).Shown(); got != c.want {
			t.Errorf("%s %#x: got %s, want %s", c.field, c.value, got, c.want)
		}
	}
}
