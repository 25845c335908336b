// Package load plays honest heavy users on a node with the default configuration.
// `make integration` runs short versions, `make bench` the full ones.
package load

import (
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
	"mknet/tests/lab/suite"
)

var full = os.Getenv("MKNET_LOAD") != ""

// amount returns the size of a load.
func amount(short, long int) int {
	if full {
		return long
	}
	return short
}

func TestMain(m *testing.M) {
	suite.Package("integration")
	if os.Getenv(holdEnv) != "" {
		if err := hold(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	netlab.Main(m)
}

// Replies have no rule, so they pass only while their flow is remembered.
const policy = `
apiVersion: mknet.internal/v1
kind: SecurityGroup
metadata: {name: all}
spec:
  ingress:
  - {protocol: tcp, ports: [{portRange: {from: 50, to: 99}}]}
  - {protocol: udp, ports: [{portRange: {from: 50, to: 99}}]}
  egress:
  - {protocol: tcp, ports: [{portRange: {from: 50, to: 99}}]}
  - {protocol: udp, ports: [{portRange: {from: 50, to: 99}}]}
---
apiVersion: mknet.internal/v1
kind: Attachment
metadata: {name: all}
spec: {securityGroupRefs: [{name: all}], endpoints: [{name: "*"}]}
`

// path leads from a client to a server.
type path struct {
	client, server *netlab.Namespace
	to             netip.AddrPort
}

type lab struct{ *node.Node }

func newLab(t testing.TB, withPolicy bool) lab {
	t.Helper()
	l := lab{node.New(t, "pools: [{name: pods, prefix: 10.91.0.0/24}]")}
	if withPolicy {
		file := filepath.Join(t.TempDir(), "policy.yaml")
		netlab.Must(t, os.WriteFile(file, []byte(policy), 0o600))
		netlab.Run(t, l.Daemon, "policy", "apply", "-f", file, "--config", l.Config)
	}
	return l
}

func (l lab) pod(t testing.TB, name string) (*netlab.Namespace, netip.Addr) {
	t.Helper()
	ns := netlab.New(t)
	return ns, l.AddPod(t, name, ns).Address
}

var resolver = netip.MustParseAddrPort(netlab.InternetAddr + ":53")

func (l lab) outwards(t testing.TB, name string) path {
	t.Helper()
	ns, _ := l.pod(t, name)
	return path{ns, l.Internet, resolver}
}

func (l lab) podToInternet(t testing.TB) path { return l.outwards(t, "client") }

func (l lab) childToInternet(t testing.TB) path {
	return path{l.Boot(t, l.Add(t, "child", netlab.New(t), "eth0"), "boot-1").Namespace, l.Internet, resolver}
}

func (l lab) podToPod(t testing.TB) path {
	client, _ := l.pod(t, "client")
	server, address := l.pod(t, "server")
	return path{client, server, netip.AddrPortFrom(address, 53)}
}

// internetToPod publishes the pod's ports with DNAT, as the plugin portmap does.
func (l lab) internetToPod(t testing.TB) path {
	server, address := l.pod(t, "server")
	change := func(verb string) {
		netlab.Run(t, "iptables", "-t", "nat", verb, "PREROUTING", "-d", netlab.HostAddr, "-j", "DNAT", "--to-destination", address.String())
	}
	change("-A")
	t.Cleanup(func() { change("-D") })
	return path{l.Internet, server, netip.MustParseAddrPort(netlab.HostAddr + ":53")}
}
