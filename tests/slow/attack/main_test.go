// Package attack attacks a node from a pod and from a child kernel, and looks at their
// neighbours.
package attack

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

// long runs the floods that measure throughput, for `make bench`.
var long = os.Getenv("MKNET_FLOODS") != ""

func TestMain(m *testing.M) {
	suite.Package("integration")
	if os.Getenv(floodEnv) != "" {
		fmt.Fprintln(os.Stderr, "flood:", flood())
		os.Exit(1)
	}
	netlab.Main(m)
}

// end is a workload: a pod or a child kernel.
type end struct {
	*netlab.Namespace
	endpoint.Endpoint
	kind, link string
}

func (e end) in(f netlab.Family) netip.Addr { return e.IP(f.Family).Address }

// toInternet returns an honest datagram.
func (e end) toInternet(f netlab.Family, port uint16, payload []byte) packet {
	return packet{src: e.in(f), dst: f.Addr(netlab.InternetAddr), proto: udp, port: port, payload: payload}
}

// lab is a node with an attacker and a neighbour of each kind. All have a policy.
type lab struct {
	*node.Node
	attackers, neighbours []end
}

const policy = `
apiVersion: mknet.internal/v1
kind: SecurityGroup
metadata: {name: all}
spec: {ingress: [{protocol: tcp, ports: [{port: 80}]}]}
---
apiVersion: mknet.internal/v1
kind: Attachment
metadata: {name: all}
spec: {securityGroupRefs: [{name: all}], endpoints: [{name: "*"}]}
`

func (l *lab) child(t *testing.T, name string) end {
	t.Helper()
	ep := l.Add(t, name, netlab.New(t), "eth0")
	return end{l.Boot(t, ep, "boot-1").Namespace, ep, "child", "mkn0"}
}

func (l *lab) pod(t *testing.T, name string) end {
	t.Helper()
	ns := netlab.New(t)
	return end{ns, l.AddPod(t, name, ns, map[string]any{"hostAccess": "deny"}), "pod", "eth0"}
}

// newLab is dual stack.
func newLab(t *testing.T, config ...string) *lab {
	t.Helper()
	return newLabIn(t, netlab.IPv6, config...)
}

func newLabIn(t *testing.T, f netlab.Family, config ...string) *lab {
	t.Helper()
	l := &lab{Node: node.NewIn(t, f, config...)}
	netlab.MustPing(t, nil, f.Internet) // until the uplink knows its neighbour, it keeps only a few packets
	l.attackers = []end{l.pod(t, "bad-pod"), l.child(t, "bad-child")}
	l.neighbours = []end{l.pod(t, "good-pod"), l.child(t, "good-child")}
	file := filepath.Join(t.TempDir(), "policy.yaml")
	if err := os.WriteFile(file, []byte(policy), 0o600); err != nil {
		t.Fatal(err)
	}
	netlab.Run(t, l.Daemon, "policy", "apply", "-f", file, "--config", l.Config)
	return l
}
