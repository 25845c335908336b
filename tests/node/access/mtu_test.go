package access

import (
	"bytes"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// All four devices of a child have the MTU of the egress, and larger packets pass in fragments.
func TestChildHasTheMTUOfTheEgress(t *testing.T) {
	n, pod := node.New(t), netlab.New(t)
	child := n.Boot(t, n.Add(t, "c1", pod, "eth0"), "boot-1")
	netlab.Contains(t, child.Run(t, "ip", "-br", "addr", "show", "mkn0"), child.Endpoint.Address.String())
	want := fmt.Sprintf("mtu %d ", node.MTUBytes)
	for device, out := range map[string]string{
		"host veth": netlab.Run(t, "ip", "link", "show", child.Endpoint.HostLink),
		"peer":      pod.Run(t, "ip", "link", "show", child.Endpoint.PeerLink),
		"TUN":       pod.Run(t, "ip", "link", "show", "eth0"),
		"mkn0":      child.Run(t, "ip", "link", "show", "mkn0"),
	} {
		if !strings.Contains(out, want) {
			t.Errorf("%s: want %s, got %s", device, want, out)
		}
	}
	netlab.MustPing(t, child.Namespace, netlab.InternetAddr, "-M", "do", "-s", "1372")
	netlab.MustNotPing(t, child.Namespace, netlab.InternetAddr, "-M", "do", "-s", "1373")
	netlab.MustPing(t, nil, child.Endpoint.Address.String(), "-s", "8192")

	var server net.PacketConn
	var err error
	n.Internet.Do(t, func() { server, err = net.ListenPacket("udp4", netlab.InternetAddr+":7777") })
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	var client net.Conn
	child.Do(t, func() { client, err = net.Dial("udp4", netlab.InternetAddr+":7777") })
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	sent := bytes.Repeat([]byte("0123456789abcdef"), 512)
	if _, err := client.Write(sent); err != nil {
		t.Fatal(err)
	}
	if err := server.SetReadDeadline(time.Now().Add(node.Patience)); err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 2*len(sent))
	k, _, err := server.ReadFrom(got)
	if err != nil || !bytes.Equal(got[:k], sent) {
		t.Errorf("8 KiB of UDP: %d bytes arrived, %v", k, err)
	}
}

// The router's errors must pass NAT and policy, or large packets vanish. The server announces a
// large MSS, because only the router knows the narrow hop.
func TestNarrowHop(t *testing.T) {
	n, far, ns := node.NewDual(t), netlab.New(t), netlab.New(t)
	web := addChain(t, n, "web", ns, published(8080))
	senders := []*netlab.Namespace{ns, n.BootWorkload(t, "multikernel", "child", nil).Namespace, n.BootWorkload(t, "clone", "clone", nil).Namespace}
	n.ApplyPolicy(t, node.Document("SecurityGroup", "g", "{ingress: [{protocol: tcp, ports: [{port: 80}]}], egress: [{protocol: tcp, ports: [{port: 80}]}]}")+
		node.Document("Attachment", "g", `{securityGroupRefs: [{name: g}], endpoints: [{name: "*"}]}`))
	netlab.Veth(t, netlab.End{NS: n.Internet, Link: "narrow"}, netlab.End{NS: far, Link: "eth0"})
	n.Internet.Run(t, "sysctl", "net.ipv4.ip_forward=1", "net.ipv6.conf.all.forwarding=1")
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		f.Run(t, n.Internet, "ip", "addr", "add", "203.0.113.1/24", "dev", "narrow")
		f.Run(t, far, "ip", "addr", "add", "203.0.113.2/24", "dev", "eth0")
		f.Run(t, far, "ip", "route", "add", "0.0.0.0/0", "via", "203.0.113.1")
		f.Run(t, n.Internet, "ip", "route", "add", "203.0.113.2/32", "dev", "narrow", "mtu", "lock", "1280")
		netlab.MustPing(t, nil, f.Say("203.0.113.2"))
		listen := func(ns *netlab.Namespace, addr string) (l net.Listener) {
			var err error
			ns.Do(t, func() { l, err = net.Listen("tcp", netlab.At(addr, 80)) })
			netlab.Must(t, err)
			t.Cleanup(func() { l.Close() })
			return l
		}
		accept := func(l net.Listener) net.Conn {
			c, err := l.Accept()
			netlab.Must(t, err)
			t.Cleanup(func() { c.Close() })
			netlab.Must(t, c.SetDeadline(time.Now().Add(node.Patience)))
			return c
		}
		crosses := func(ns *netlab.Namespace, from, to net.Conn) {
			t.Helper()
			go func() { _, _ = from.Write(make([]byte, 300_000)) }()
			if got, err := io.CopyN(io.Discard, to, 300_000); err != nil {
				t.Fatalf("%d bytes from %s have arrived: %v", got, from.LocalAddr(), err)
			}
			netlab.Contains(t, ns.Run(t, "ip", "route", "get", from.RemoteAddr().(*net.TCPAddr).IP.String()), "mtu 1280")
			f.Run(t, ns, "sh", "-ec", "ip route flush cache")
		}
		server := listen(far, f.Say("203.0.113.2"))
		for _, ns := range senders {
			client := dial(t, ns, "tcp", server.Addr().String())
			crosses(ns, client, accept(server))
		}
		inPod := listen(ns, f.Of(web.Endpoint))
		client := dial(t, far, "tcp", netlab.At(f.Host, 8080))
		crosses(ns, accept(inPod), client)
	})
	web.del(t)
	node.PurgeReference(t)
}
