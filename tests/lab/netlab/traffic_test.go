package netlab_test

import (
	"net"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
)

// verdict records a failure instead of reporting it.
type verdict struct {
	testing.TB
	failed bool
}

func (v *verdict) Errorf(string, ...any) { v.failed = true }

func TestOnlyDropsAndRefusalsCountAsClosed(t *testing.T) {
	ns := netlab.New(t)
	ns.Run(t, "ip", "link", "set", "lo", "up")
	ns.Run(t, "iptables", "-A", "INPUT", "-d", "127.0.0.9", "-j", "DROP")
	ns.Do(t, func() {
		silent, err := net.Listen("tcp", "127.0.0.1:82")
		if err != nil {
			t.Error(err)
			return
		}
		t.Cleanup(func() { silent.Close() })
	})
	netlab.ServeTCP(t, ns, "[::1]:80")
	for addr, closed := range map[string]bool{
		"127.0.0.9:80": true, "127.0.0.1:81": true,
		"127.0.0.1:82": false, "[::1]:80": false, "nonsense": false, netlab.InternetAddr + ":80": false, // no route
	} {
		v := &verdict{TB: t}
		if netlab.MustNotConnect(v, ns, addr); v.failed == closed {
			t.Errorf("MustNotConnect %s: failed is %t", addr, v.failed)
		}
	}
	netlab.MustNotPing(t, ns, "127.0.0.9")
	for _, args := range [][]string{{"127.0.0.1"}, {"127.0.0.9", "--no-such-flag"}, {netlab.InternetAddr}} {
		v := &verdict{TB: t}
		if netlab.MustNotPing(v, ns, args[0], args[1:]...); !v.failed {
			t.Errorf("MustNotPing accepts %q", args)
		}
	}
}

func TestPingsCountAnOutageAtTheEnd(t *testing.T) {
	ns := netlab.New(t)
	ns.Run(t, "ip", "link", "set", "lo", "up")
	ns.Run(t, "ip", "addr", "add", netlab.InternetAddr+"/32", "dev", "lo")
	if answered, lost := netlab.StartPings(t, ns).Stop(); answered == 0 || lost != 0 {
		t.Errorf("without an outage: %d answered, %d lost", answered, lost)
	}
	pings := netlab.StartPings(t, ns)
	pings.FirstAnswer(t, time.Minute)
	ns.Run(t, "iptables", "-A", "INPUT", "-j", "DROP")
	if _, lost := pings.Stop(); lost == 0 {
		t.Error("no request counts as lost")
	}
}
