package doctor

import (
	"strings"
	"testing"

	"mknet/spec/api"
	"mknet/tests/lab/netlab"
)

func TestOnlyAMissingIPTablesNeedsAnInstallation(t *testing.T) {
	l := healthy(t)
	l.causes = []api.HealthCause{{Code: "iptables-fails", Message: "CHAIN_DEL failed"}}
	advice := func() string {
		found, err := l.Run(t.Context(), "health")
		if err != nil || len(found) != 1 {
			t.Fatalf("found %+v, %v", found, err)
		}
		return found[0].Do
	}
	if do := advice(); strings.Contains(do, "install") || !strings.Contains(do, "iptables-save") {
		t.Errorf("for a refused rule, doctor advises %q", do)
	}
	t.Setenv("PATH", l.dir)
	cover(t, "/usr/sbin")
	netlab.Contains(t, advice(), "install the package iptables")
}
