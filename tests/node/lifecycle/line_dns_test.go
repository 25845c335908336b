package lifecycle

import (
	"fmt"
	"os"
	"slices"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// A runtime of the line protocol never asks for new DNS servers, so its child must keep the old ones.
func TestTaskKeepsItsDNSServers(t *testing.T) {
	h := newHost(t)
	netlab.Must(t, os.WriteFile("/etc/resolv.conf", []byte("nameserver "+netlab.HostAddr+"\n"), 0o644))
	asked := task("web", "")
	ep := h.call(t, "PROVISION", asked)
	child, _ := h.attach(t, ep)
	witness := h.Add(t, "witness", netlab.New(t), "eth0")
	for _, server := range []string{"203.0.113.53", "203.0.113.54"} { // the second proves that a whole round has run
		netlab.Must(t, os.WriteFile("/etc/resolv.conf", []byte("nameserver "+server+"\n"), 0o644))
		netlab.Eventually(t, node.Patience, func() error {
			if got := h.Endpoint(t, witness.Generation).DNS.Nameservers; !slices.Equal(got, []string{server}) {
				return fmt.Errorf("the other child has %v", got)
			}
			return nil
		})
	}
	if again := h.call(t, "PROVISION", asked); !slices.Equal(again.DNS.Nameservers, ep.DNS.Nameservers) {
		t.Errorf("PROVISION again: got the servers %v, want %v", again.DNS.Nameservers, ep.DNS.Nameservers)
	}
	netlab.MustConnect(t, child, netlab.ServeTCP(t, nil, netlab.HostAddr+":53"))
}
