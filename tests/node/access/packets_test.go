package access

import (
	"bytes"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func dial(t *testing.T, ns *netlab.Namespace, network, addr string) (c net.Conn) {
	t.Helper()
	var err error
	ns.Do(t, func() { c, err = net.DialTimeout(network, addr, node.Patience) })
	netlab.Must(t, err)
	t.Cleanup(func() { c.Close() })
	netlab.Must(t, c.SetDeadline(time.Now().Add(node.Patience)))
	return c
}

// wantError sends a byte, and expects an error instead of a reply.
func wantError(t *testing.T, c net.Conn, want error) {
	t.Helper()
	_, err := c.Write([]byte{1})
	if err == nil {
		_, err = c.Read(make([]byte, 1))
	}
	if !errors.Is(err, want) {
		t.Errorf("%s to %s: got %v, want %v", c.LocalAddr(), c.RemoteAddr(), err, want)
	}
}

func TestLargePacketsAndICMPErrors(t *testing.T) {
	n := node.NewDual(t)
	// Without offloads on the uplink, both sides verify checksums.
	netlab.Run(t, "ethtool", "-K", netlab.UplinkName, "tx", "off", "rx", "off")
	n.Internet.Run(t, "ethtool", "-K", "inet0", "tx", "off", "rx", "off")
	open := node.Keys{"podAccess": "allow"}
	peer := n.BootWorkload(t, "clone", "peer", open)
	data := make([]byte, 1<<20)
	_, _ = rand.Read(data)
	for _, kind := range []string{"tap", "clone", "netdev"} {
		w := n.BootWorkload(t, kind, kind, open)
		w.Run(t, "sh", "-ec", "sysctl -w net.ipv6.conf.ens1.accept_ra=0 net.ipv6.conf.ens1.mtu=1500; ip -6 route flush default; ip route add default via fe80::1 dev ens1")
		check := func(t *testing.T, f netlab.Family) {
			gateway := f.Pick(w.Endpoint.GuestView().Gateway.String(), "fe80::1%ens1")
			netlab.MustPing(t, w.Namespace, gateway)
			out, _ := w.Try("ping", "-n", "-c1", "-W30", "-Mdo", f.Pick("-s1472", "-s1452"), f.Internet)
			netlab.Contains(t, out, f.Pick("From "+gateway, "too big"), f.Pick("mtu = 1400", "mtu=1400"))
			wantError(t, dial(t, w.Namespace, "udp", netlab.At(peer.AddrIn(f), 9)), syscall.ECONNREFUSED)

			client, server := n.ConnectIn(t, w, f)
			go func() { _, _ = io.CopyN(struct{ io.Writer }{server}, server, int64(len(data))) }()
			go func() { _, _ = client.Write(data) }()
			got := make([]byte, len(data))
			if _, err := io.ReadFull(client, got); err != nil || !bytes.Equal(got, data) {
				t.Errorf("the echo differs: %v", err)
			}

			if f == netlab.IPv6 { // its routers do not fragment, so the guest must know the MTU
				w.Run(t, "sysctl", "-w", "net.ipv6.conf.ens1.mtu=1400")
			}
			receiver := netlab.ListenUDPIn(t, peer.Namespace, f.Family, 7000)
			netlab.Must(t, receiver.SetDeadline(time.Now().Add(node.Patience)))
			_, err := dial(t, w.Namespace, "udp", netlab.At(peer.AddrIn(f), 7000)).Write(data[:9000])
			netlab.Must(t, err)
			size, from, err := receiver.ReadFromUDPAddrPort(got)
			if err != nil || from.Addr().String() != w.AddrIn(f) || !bytes.Equal(got[:size], data[:9000]) {
				t.Errorf("a fragmented datagram from %s: got %d bytes from %s: %v", w.AddrIn(f), size, from, err)
			}
		}
		t.Run(kind, func(t *testing.T) { netlab.EachFamily(t, check) })
	}
	n.DoctorSilent(t)
}

// The guest moves to a new endpoint with its sockets open, as a restored snapshot does.
func testCloneInheritsNoFlow(t *testing.T, n *node.Node) {
	parent := n.BootWorkload(t, "clone", "parent", nil)
	var inheritsNone []func()
	for _, f := range netlab.Families {
		tcp, _ := n.ConnectIn(t, parent, f)
		server := internetServer(t, n, f)
		flows := []udpFlow{{netlab.ListenUDPIn(t, parent.Namespace, f.Family, 0), server}, {netlab.ListenUDPIn(t, parent.Namespace, f.Family, 0), server}}
		ports := func() [2]int { // two, because one random port may repeat
			return [2]int{flows[0].arrives(t, 1).Port, flows[1].arrives(t, 1).Port}
		}
		before := ports()
		inheritsNone = append(inheritsNone, func() {
			netlab.MustPing(t, parent.Namespace, f.Internet)
			wantError(t, tcp, syscall.ECONNRESET)
			if ports() == before {
				t.Errorf("in %s, the server takes the clone for its parent: ports %v", f, before)
			}
		})
	}
	parent.Stop()
	netlab.Must(t, n.Del(t, parent.Endpoint))
	clone := n.AddWorkload(t, "clone", "clone", nil)
	clone.Namespace = parent.Namespace
	clone.RunVMM(t)
	for _, check := range inheritsNone {
		check()
	}
	n.DoctorSilent(t)
}
