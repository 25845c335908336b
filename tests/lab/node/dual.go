package node

import (
	"path/filepath"
	"strings"
	"testing"

	"mknet/tests/lab/netlab"
)

// Lines of mknetd's configuration that make endpoints dual stack.
const (
	ChildPool6  = "childPool6: fd00:30::/64"
	DualPodPool = `pools: [{name: pods, prefix: 10.91.0.0/24, prefix6: "fd00:91::/64"}]`
)

// NewDual is like New, for a host with an IPv6 uplink. Its pods and children are dual stack.
func NewDual(t testing.TB, config ...string) *Node {
	t.Helper()
	n := Prepare(t, append([]string{ChildPool6, DualPodPool}, config...)...)
	n.AddUplink6(t)
	n.Start(t)
	return n
}

// AddUplink6 connects the host to the internet by IPv6 too. The internet has a route to the
// children, as in IPv4.
func (n *Node) AddUplink6(t testing.TB) {
	t.Helper()
	if err := netlab.AddUplink6(n.Internet); err != nil {
		t.Fatalf("add the IPv6 uplink: %v", err)
	}
	n.Internet.AddRoute(t, netlab.Route{To: "fd00:30::/64", Via: netlab.HostAddr6, Link: "inet0"})
}

// NewIn is NewDual for IPv6, and New with a pool of pods for IPv4. config is written for IPv4.
func NewIn(t testing.TB, f netlab.Family, config ...string) *Node {
	t.Helper()
	if f == netlab.IPv4 {
		return New(t, append(config, "pools: [{name: pods, prefix: 10.91.0.0/24}]")...)
	}
	return NewDual(t, f.Say(strings.Join(config, "\n")))
}

// AddFirstIPv6 adds a pod with an IPAM plugin's IPv6 address, which turns IPv6 on in a running mknetd.
func (n *Node) AddFirstIPv6(t *testing.T) (pod *netlab.Namespace, del func()) {
	t.Helper()
	pod = netlab.New(t)
	call := Call{
		Verb: "ADD", ContainerID: "first-ipv6", Netns: pod.Path(), IfName: "eth0", Env: []string{"CNI_PATH=" + filepath.Dir(netlab.Program(t, "static"))},
		Config: Keys{"mode": "veth", "ipam": Keys{"type": "static", "addresses": []Keys{{"address": "10.46.0.5/24"}, {"address": "fd00:46::5/64"}}}},
	}
	n.AddResult(t, call)
	return pod, func() {
		call.Verb = "DEL"
		_, err := n.CNI(t, call)
		netlab.Must(t, err)
	}
}
