package hostnames

import (
	"fmt"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/sites"
)

// The kernel of a proxy that hangs still accepts connections. A start of mknetd saves the wait for its next check.
func TestOperatorHearsOfAProxyThatHangs(t *testing.T) {
	l := newHostProxyLab(t, netlab.IPv4)
	proxy := sites.StartHostProxy(t, "tinyproxy")
	proxy.Signal(syscall.SIGSTOP)
	l.Stop(t)
	l.Start(t)
	found := l.Doctor(t, "proxy", "health")
	if len(found) != 1 || !strings.Contains(found[0], hostProxy(netlab.IPv4)+" does not answer") {
		t.Errorf("doctor must name the proxy once, but finds %q", found)
	}
	netlab.Eventually(t, node.Patience, func() error {
		if n := l.Metric(t, `mknet_health_causes{blocks="false",code="proxy-silent"}`); n != 1 {
			return fmt.Errorf("the gauge is %v, want 1", n)
		}
		return nil
	})
	l.BootWorkload(t, "veth", "still-starts", nil)

	proxy.Signal(syscall.SIGCONT)
	if found := l.Doctor(t, "proxy", "health"); len(found) > 0 {
		t.Errorf("the proxy is back, but doctor finds %q", found)
	}
}
