package cluster

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/mknetd/internal/kernel/tunnel"
	"mknet/mknetd/internal/kernel/tunnel/tunneltest"
	"mknet/spec/endpoint"
	"mknet/spec/policy"
	"mknet/tests/lab/kube"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// addFunc makes a pod of a RuntimeClass and calls mk-cni with the CNI list from mknetd.
type addFunc func(name, class string) (endpoint.Endpoint, *netlab.Namespace)

// startNode runs mknetd as the node "here" of a cluster. The internet is the node "there",
// with a pod's addresses. The cluster is dual stack, but mknetd uses IPv4 only.
func startNode(t *testing.T) (*server, *node.Node, addFunc) {
	t.Helper()
	return startNodeWith(t, "")
}

// startDualNode is like startNode, with the key ipv6.
func startDualNode(t *testing.T) (*server, *node.Node, addFunc) {
	t.Helper()
	return startNodeWith(t, "ipv6: true, ")
}

func startNodeWith(t *testing.T, keys string) (*server, *node.Node, addFunc) {
	t.Helper()
	s := serve(t)
	here := movedTo(here, netlab.HostAddr)
	there := movedTo(there, netlab.InternetAddr)
	s.tell("ADDED", "nodes", nodeObject("here", here))
	s.tell("ADDED", "nodes", nodeObject("there", there))
	n := node.New(t, `kubernetes: {`+keys+`node: here, kubeconfig: "`+s.kubeconfig(t)+`"}`)
	<-s.patches
	var err error
	n.Internet.Do(t, func() { err = tunneltest.Connect(there, []tunnel.Node{here}) })
	if err != nil {
		t.Fatal(err)
	}
	n.Internet.Run(t, "ip", "address", "add", podThere, "dev", "lo")
	n.Internet.Run(t, "ip", "address", "add", podThere6, "dev", "lo", "nodad")

	text, err := os.ReadFile(listDir + "/" + listFile)
	if err != nil {
		t.Fatal(err)
	}
	var list struct{ Plugins []map[string]any }
	if err := json.Unmarshal(text, &list); err != nil {
		t.Fatal(err)
	}
	delete(list.Plugins[0], "capabilities") // for the runtime
	return s, n, func(name, class string) (endpoint.Endpoint, *netlab.Namespace) {
		pod := &corev1.Pod{
			TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
			ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: name, UID: types.UID(name), ResourceVersion: "3"},
			Spec:       corev1.PodSpec{NodeName: "here", RuntimeClassName: &class},
		}
		s.tell("ADDED", "pods", pod)
		ns := netlab.New(t)
		args := "IgnoreUnknown=1;K8S_POD_NAMESPACE=shop;K8S_POD_NAME=" + name + ";K8S_POD_UID=" + name
		return n.AddCall(t, node.Call{ContainerID: name, Netns: ns.Path(), IfName: "eth0", Config: list.Plugins[0], Args: args}), ns
	}
}

func TestPodAndChildReachAnotherNode(t *testing.T) {
	s, n, add := startDualNode(t)
	pod, ns := add("web", "")
	if pod.Mode != endpoint.Veth || !here.Range.Contains(pod.Address) || !here.IPv6.Range.Contains(pod.IPv6.Address) || pod.MTUBytes != node.MTUBytes-tunnel.HeaderBytes {
		t.Errorf("the pod has mode %s, addresses %s, MTU %d", pod.Mode, pod.Addresses(), pod.MTUBytes)
	}
	kernel, _ := add("kernel", "multikernel")
	if kernel.Mode != endpoint.Multikernel || !here.Range.Contains(kernel.Address) || !here.IPv6.Range.Contains(kernel.IPv6.Address) {
		t.Errorf("the child has mode %s, addresses %s", kernel.Mode, kernel.Addresses())
	}
	child := n.Boot(t, kernel, "boot-1")
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		remote := f.Pick(podThere, podThere6)
		server := netlab.ServeTCP(t, n.Internet, netlab.At(remote, 80))
		netlab.MustConnect(t, ns, server)
		netlab.MustConnect(t, child.Namespace, server)
		netlab.MustPing(t, n.Internet, f.Of(pod), "-I", remote)
		netlab.MustPing(t, n.Internet, f.Of(kernel), "-I", remote)
	})

	// Only one pod of the other node may reach ours.
	client := &corev1.Pod{
		TypeMeta:   metav1.TypeMeta{APIVersion: "v1", Kind: "Pod"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "client", UID: "client", ResourceVersion: "4", Labels: map[string]string{"app": "client"}},
		Spec:       corev1.PodSpec{NodeName: "there"}, Status: corev1.PodStatus{PodIPs: []corev1.PodIP{{IP: podThere6}, {IP: podThere}}},
	}
	s.tell("ADDED", "pods", client)
	np := &networkingv1.NetworkPolicy{
		TypeMeta:   metav1.TypeMeta{APIVersion: "networking.k8s.io/v1", Kind: "NetworkPolicy"},
		ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web", UID: "policy", ResourceVersion: "5"},
	}
	kube.Read("{ingress: [{from: [{podSelector: {matchLabels: {app: client}}}]}]}", &np.Spec)
	s.tell("ADDED", "networkpolicies", np)
	// The same for the child, by mknet's own kinds.
	s.tell("ADDED", "securitygroups", kube.Document(policy.KindSecurityGroup, "kernel", "{ingress: [{from: [{securityGroupRef: {name: client}}]}]}"))
	for _, name := range []string{"client", "kernel"} {
		s.tell("ADDED", "attachments", kube.Document(policy.KindAttachment, name, "{securityGroupRefs: [{name: "+name+"}], endpoints: [{namespace: shop, name: "+name+"}]}"))
	}
	s.tell("ADDED", "securitygroups", kube.Document(policy.KindSecurityGroup, "client", "{}"))
	enforced := func(when string) {
		t.Log(when)
		for _, to := range slices.Concat(pod.Addresses(), kernel.Addresses()) {
			other, client := there.TunnelAddr(), podThere
			if to.Is6() {
				other, client = there.IPv6.TunnelAddr(), podThere6
			}
			eventually(t, "others are kept out", func() bool {
				return errors.Is(netlab.ProbePing(n.Internet, to.String(), "-I", other.String()), netlab.ErrDropped)
			})
			netlab.MustPing(t, n.Internet, to.String(), "-I", client)
		}
	}
	enforced("new policies")

	eventually(t, "the client's address is remembered", func() bool {
		text, _ := os.ReadFile(n.Dir + "/state/kubernetes/" + addressesFile)
		return bytes.Count(text, []byte("client\n{")) == 2 // in both families, with the groups of both kinds
	})
	n.Kill(t)
	s.Close()
	netlab.MustPing(t, ns, podThere)
	enforced("without mknetd")
	n.Start(t)
	netlab.MustPing(t, ns, podThere)
	enforced("without the API server")
}

// A VPN with a wide route in a table of its own does not get the packets to pods of other
// nodes.
func TestOtherNodesBesideVPN(t *testing.T) {
	_, n, add := startDualNode(t)
	for _, object := range []string{ // those of tailscaled
		"route %s blackhole 10.0.0.0/8 table 52", "rule %s pref 5270 lookup 52", "route %s blackhole fd00::/8 table 52", "-6 rule %s pref 5270 lookup 52",
	} {
		netlab.Run(t, "ip", strings.Fields(fmt.Sprintf(object, "add"))...)
		t.Cleanup(func() { netlab.Run(t, "ip", strings.Fields(fmt.Sprintf(object, "del"))...) })
	}
	pod, ns := add("web", "")
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		remote := f.Pick(podThere, podThere6)
		netlab.MustPing(t, ns, remote)
		netlab.MustPing(t, n.Internet, f.Of(pod), "-I", remote)
		netlab.MustPing(t, nil, remote)
	})
}

// Only nodes of the cluster can put packets into the tunnel: no pod, and no other machine.
func TestForgedTunnelPackets(t *testing.T) {
	_, n, add := startDualNode(t)
	victim, ns := add("web", "")
	_, attacker := add("attacker", "")
	n.Internet.Run(t, "ip", "address", "add", "198.51.100.77/24", "dev", "inet0")
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) { forgedTunnelPackets(t, n, f, f.Of(victim), ns, attacker) })
}

func forgedTunnelPackets(t *testing.T, n *node.Node, f netlab.Family, victim string, ns, attacker *netlab.Namespace) {
	forged := f.Pick("10.244.3.3", "fd00:244:3::3")
	var atVictim, atNode *net.UDPConn
	ns.Do(t, func() { atVictim = open(t, victim) })
	n.Internet.Do(t, func() { atNode = open(t, f.Pick(podThere, podThere6)) })
	if t.Failed() {
		t.FailNow()
	}
	forge := func(from *netlab.Namespace, source string, to tunnel.Node, arrives *net.UDPConn) error {
		var err error
		from.Do(t, func() {
			var c *net.UDPConn
			if c, err = net.ListenUDP("udp4", &net.UDPAddr{IP: net.ParseIP(source)}); err == nil {
				_, err = c.WriteTo(tunneltest.Frame(to, forged, arrives.LocalAddr().(*net.UDPAddr)), &net.UDPAddr{IP: to.Addr.AsSlice(), Port: tunnel.DefaultPort})
				c.Close()
			}
		})
		if err != nil {
			t.Fatal(err)
		}
		_, err = netlab.Arrived(t, arrives)
		return err
	}
	here, there := machineWith(netlab.HostAddr), machineWith(netlab.InternetAddr)
	if err := forge(n.Internet, netlab.InternetAddr, here, atVictim); err != nil {
		t.Errorf("a packet from a node: %v", err)
	}
	if forge(n.Internet, "198.51.100.77", here, atVictim) == nil {
		t.Error("another machine put a packet into the tunnel")
	}
	if forge(attacker, "", here, atVictim) == nil {
		t.Error("a pod put a packet into the tunnel of its own node")
	}
	if forge(attacker, "", there, atNode) == nil {
		t.Error("a pod put a packet into the tunnel of another node")
	}
	for _, uid := range []string{"0", "65534"} {
		text := base64.StdEncoding.EncodeToString(tunneltest.Frame(there, forged, atNode.LocalAddr().(*net.UDPAddr)))
		_, _ = netlab.Try("setpriv", "--reuid="+uid, "--clear-groups", "bash", "-c", "echo "+text+" | base64 -d >/dev/udp/"+netlab.InternetAddr+"/4789") // fails if it is refused
		if _, err := netlab.Arrived(t, atNode); (err == nil) != (uid == "0") {
			t.Errorf("user %s sends a packet into the tunnel: %v", uid, err)
		}
	}
}
