package links

import (
	"testing"

	"mknet/internal/linux/procsys"
	"mknet/tests/lab/netlab"
)

// At a boot, dockerd turns forwarding on while mknetd writes its rules.
func TestForwardKeepsTheValueOfAnotherProgram(t *testing.T) {
	netlab.Veth(t, netlab.End{Link: "shared"}, netlab.End{NS: netlab.New(t), Link: "eth0"})
	netlab.Must(t, procsys.Write(forwarding("shared"), "0"))
	closed := NotRouting("shared")
	netlab.Must(t, procsys.Write(forwarding("shared"), "1"))
	netlab.Must(t, Forward(closed...))
	if still := NotRouting("shared"); len(closed) != 1 || len(still) != 0 {
		t.Errorf("closed to others: first %q, then %q; want the link, then none", closed, still)
	}
}
