package access

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// udpFlow is a socket of a workload, and its server.
type udpFlow struct{ client, server *net.UDPConn }

// arrives sends a datagram, and returns the source that the server sees.
func (f udpFlow) arrives(t *testing.T, bytes int) *net.UDPAddr {
	t.Helper()
	to := *f.server.LocalAddr().(*net.UDPAddr)
	if to.IP.Equal(net.IPv4zero) {
		to.IP = net.ParseIP(netlab.InternetAddr)
	}
	_, err := f.client.WriteTo(make([]byte, bytes), &to)
	netlab.Must(t, err)
	netlab.Must(t, f.server.SetDeadline(time.Now().Add(node.Patience)))
	_, from, err := f.server.ReadFromUDP(make([]byte, 1))
	netlab.Must(t, err)
	return from
}

func TestFlowsKeepTheirPorts(t *testing.T) {
	n := node.NewDual(t)
	pod, clone, child := n.BootWorkload(t, "veth", "pod", nil), n.BootWorkload(t, "clone", "clone", nil), n.BootWorkload(t, "tap", "child", nil)
	server := netlab.ListenUDP(t, n.Internet, 7000)
	for range 1100 { // a busy server port
		udpFlow{netlab.ListenUDP(t, pod.Namespace, 0), server}.arrives(t, 1)
	}
	netlab.ListenUDP(t, nil, 20001)
	netlab.ListenUDPIn(t, nil, netlab.IPv6.Family, 20001)
	flows, first, connections := map[string]udpFlow{}, map[string]int{}, map[net.Conn]net.Conn{}
	beginFlows := func(f netlab.Family, server *net.UDPConn) {
		begin := func(name string, w *node.Workload, port int) int {
			name += " in " + f.String()
			flows[name] = udpFlow{netlab.ListenUDPIn(t, w.Namespace, f.Family, port), server}
			first[name] = flows[name].arrives(t, 1).Port
			return first[name]
		}
		if got := begin("a pod", pod, 20000); got != 20000 {
			t.Errorf("in %s, port 20000 of a pod arrives as %d", f, got)
		}
		begin("a pod, from a port of the host", pod, 20001)
		begin("a child, from a low port", child, 123)
		begin("a clone", clone, 20002)
		for _, w := range []*node.Workload{pod, clone, child} {
			from, to := n.ConnectIn(t, w, f)
			connections[from] = to
		}
	}
	beginFlows(netlab.IPv4, server)
	goOn := func(event string) {
		for name, f := range flows {
			if now := f.arrives(t, 1).Port; now != first[name] {
				t.Errorf("after %s, the flow of %s has port %d instead of %d", event, name, now, first[name])
			}
		}
		for from, to := range connections {
			netlab.Must(t, to.SetDeadline(time.Now().Add(node.Patience)))
			_, _ = from.Write([]byte{1})
			if _, err := io.ReadFull(to, make([]byte, 1)); err != nil {
				t.Fatalf("after %s, the connection from %s: %v", event, from.LocalAddr(), err)
			}
		}
	}
	netlab.Run(t, "sh", "-ec", "sysctl net.ipv6.conf.up0.keep_addr_on_down=1; ip link set up0 down; ip link set up0 up; "+
		"ip route replace default via "+netlab.InternetAddr+"; ip route replace ::/0 via "+netlab.InternetAddr6)
	n.DoctorSilent(t)
	netlab.MustPing(t, clone.Namespace, netlab.InternetAddr)
	netlab.MustPing(t, clone.Namespace, netlab.InternetAddr6)
	goOn("a flap of the uplink")
	// Only now, because IPv6 has MASQUERADE, whose flows the kernel forgets with their link.
	beginFlows(netlab.IPv6, udpSocket(t, n.Internet, netlab.At(netlab.InternetAddr6, 7000)))

	netlab.ListenUDP(t, nil, 20000)
	netlab.ListenUDPIn(t, nil, netlab.IPv6.Family, 20000)
	n.Kill(t)
	n.Start(t)
	n.DoctorSilent(t)
	goOn("a new socket of the host and a restart")
}

// The kernel forgets masqueraded flows with their address. A clone's flows have SNAT.
func TestCloneFollowsTheAddressOfTheUplink(t *testing.T) {
	n := node.New(t)
	f := udpFlow{netlab.ListenUDP(t, n.BootWorkload(t, "clone", "clone", nil).Namespace, 0), netlab.ListenUDP(t, n.Internet, 7000)}
	old := f.arrives(t, 1).IP.String()
	for i, running := range []bool{true, false} {
		next := fmt.Sprint(old[:strings.LastIndex(old, ".")+1], 200+i)
		if !running {
			n.Kill(t)
		}
		netlab.Run(t, "sh", "-ec", "ip addr flush dev up0; ip addr add "+next+"/24 dev up0; ip route replace default via "+netlab.InternetAddr)
		if !running {
			n.Start(t)
		}
		netlab.Eventually(t, node.Patience, func() error {
			if rules := netlab.Run(t, "iptables", "-t", "nat", "-S", "MKNET-RANDOM"); !strings.Contains(rules, next) {
				return fmt.Errorf("no rule has %s:\n%s", next, rules)
			}
			return nil
		})
		n.AwaitRepair(t)
		n.DoctorSilent(t)
		if got := f.arrives(t, 1).IP.String(); got != next {
			t.Errorf("the host has %s, and the flow arrives from %s", next, got)
		}
	}
}

func TestSocketsOfTheHostTakeOnlyTheirOwnPorts(t *testing.T) {
	n := node.New(t, node.PodPool)
	pod := n.BootWorkload(t, "veth", "pod", nil)
	served := map[int]bool{}
	for port := 10000; port < 65536; port += 37 {
		netlab.ListenUDP(t, nil, port)
		served[port] = true
	}
	n.Kill(t) // a start sees the host as it is
	n.Start(t)
	n.DoctorSilent(t)
	netlab.Run(t, "iptables", "-t", "mangle", "-A", "PREROUTING", "-j", "MARK", "--set-mark", "1")
	defer netlab.Run(t, "iptables", "-t", "mangle", "-F", "PREROUTING")
	server := netlab.ListenUDP(t, n.Internet, 7000)
	for port := 40000; port < 40600; port++ {
		if served[port] {
			continue
		}
		if got := (udpFlow{netlab.ListenUDP(t, pod.Namespace, port), server}).arrives(t, 1).Port; got != port {
			t.Fatalf("port %d is free, and arrives as %d", port, got)
		}
	}
	// NAT draws from the ports above 9999, so these cannot come back by chance.
	for port, bytes := range map[int]int{5000: 1, 5001: 4000} {
		netlab.ListenUDP(t, nil, port)
		if (udpFlow{netlab.ListenUDP(t, pod.Namespace, port), server}).arrives(t, bytes).Port == port {
			t.Errorf("a datagram of %d bytes has got port %d of the host", bytes, port)
		}
	}
	netlab.ServeTCP(t, nil, ":5002")
	var l net.Listener
	var c net.Conn
	var err error
	n.Internet.Do(t, func() { l, err = net.Listen("tcp4", netlab.InternetAddr+":0") })
	netlab.Must(t, err)
	defer l.Close()
	pod.Do(t, func() {
		c, err = (&net.Dialer{LocalAddr: &net.TCPAddr{Port: 5002}, Timeout: node.Patience}).Dial("tcp4", l.Addr().String())
	})
	netlab.Must(t, err)
	defer c.Close()
	in, err := l.Accept()
	netlab.Must(t, err)
	defer in.Close()
	if in.RemoteAddr().(*net.TCPAddr).Port == 5002 {
		t.Error("a connection has got the port of a listener of the host")
	}
}
