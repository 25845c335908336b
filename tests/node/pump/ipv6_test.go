package pump

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestChildUsesIPv6(t *testing.T) {
	n := node.NewDual(t)
	ep := n.Add(t, "c1", netlab.New(t), "eth0")
	child := n.Boot(t, ep, "g1")
	w := &node.Workload{Namespace: child.Namespace, Endpoint: ep}
	reported := func(want string) {
		t.Helper()
		netlab.Eventually(t, node.Patience, func() error {
			got, err := n.Client(t).Counters(t.Context(), ep.Generation)
			if err == nil && (!strings.Contains(got.NoIPv6, want) || want == "" && got.NoIPv6 != "") {
				err = fmt.Errorf("noIPv6 is %q, want %q", got.NoIPv6, want)
			}
			return err
		})
	}

	var err error
	var l net.Listener
	w.Do(t, func() { l, err = net.Listen("tcp", netlab.At(w.AddrIn(netlab.IPv6), 80)) }) // fails for a tentative address
	netlab.Must(t, err)
	l.Close()
	client, server := n.ConnectIn(t, w, netlab.IPv6)
	if got := server.RemoteAddr().(*net.TCPAddr).IP.String(); got != netlab.HostAddr6 {
		t.Errorf("the server sees %s, want %s", got, netlab.HostAddr6)
	}

	child.Agent.Kill()
	child.StartAgent(t)
	_, err = server.Write([]byte{1})
	netlab.Must(t, err)
	_, err = client.Read(make([]byte, 1))
	netlab.Must(t, err)

	for _, step := range []struct{ disabled, reason string }{{"1", "has turned IPv6 off"}, {"0", ""}} {
		child.Agent.Kill()
		child.Run(t, "sysctl", "-w", "net.ipv6.conf.all.disable_ipv6="+step.disabled)
		child.StartAgent(t)
		reported(step.reason)
		netlab.MustPing(t, child.Namespace, netlab.InternetAddr)
	}
	netlab.MustPing(t, child.Namespace, netlab.InternetAddr6)
	n.DoctorSilent(t)
}
