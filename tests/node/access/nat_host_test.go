package access

import (
	"net"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func testNATBesideTheSocketsOfTheHost(t *testing.T, n *node.Node) {
	pod, clone := n.BootWorkload(t, "veth", "pod", nil), n.BootWorkload(t, "clone", "clone", nil)
	netlab.EachFamily(t, func(t *testing.T, f netlab.Family) {
		netlab.MustPing(t, clone.Namespace, f.Internet)
		t.Run("it spares them", func(t *testing.T) { sparesTheServices(t, f, n, pod, clone) })
		t.Run("they take only their own ports", func(t *testing.T) { takeOnlyTheirOwnPorts(t, f, n, pod) })
	})
}

// The lookup on an endpoint's link sees neither these sockets nor the port that NAT draws.
func sparesTheServices(t *testing.T, f netlab.Family, n *node.Node, pod, clone *node.Workload) {
	server := internetServer(t, n, f)
	const first, last, onDevice = 20000, 20059, 4999
	for port := first; port <= last; port++ {
		netlab.ListenUDPIn(t, nil, f.Family, port)
	}
	bound, err := (&net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { netlab.Must(t, syscall.BindToDevice(int(fd), netlab.UplinkName)) })
	}}).ListenPacket(t.Context(), f.Say("udp4"), ":"+strconv.Itoa(onDevice))
	netlab.Must(t, err)
	defer bound.Close()
	n.Kill(t) // a start sees the host as it is
	n.Start(t)

	if arrivesFrom(t, pod.Namespace, onDevice, server) == onDevice {
		t.Error("a pod has got the port of a socket that is bound to the uplink")
	}
	for i := range 4000 { // chance alone would give 4 of them a served port
		if got := arrivesFrom(t, clone.Namespace, 30000+i, server); got >= first && got <= last {
			t.Fatalf("a clone has got port %d of the host", got)
		}
	}
}

func takeOnlyTheirOwnPorts(t *testing.T, f netlab.Family, n *node.Node, pod *node.Workload) {
	listen := func(ns *netlab.Namespace, port int) *net.UDPConn { return netlab.ListenUDPIn(t, ns, f.Family, port) }
	served := map[int]bool{}
	for port := 10000; port < 65536; port += 37 {
		listen(nil, port)
		served[port] = true
	}
	n.Kill(t) // a start sees the host as it is
	n.Start(t)
	n.DoctorSilent(t)
	f.Run(t, nil, "iptables", "-t", "mangle", "-A", "PREROUTING", "-j", "MARK", "--set-mark", "1")
	defer f.Run(t, nil, "iptables", "-t", "mangle", "-F", "PREROUTING")
	server := udpSocket(t, n.Internet, netlab.At(f.Internet, 7000)) // no earlier flow has taken a port towards it
	for port := 40000; port < 40600; port++ {
		if served[port] {
			continue
		}
		if got := (udpFlow{listen(pod.Namespace, port), server}).arrives(t, 1).Port; got != port {
			t.Fatalf("port %d is free, and arrives as %d", port, got)
		}
	}
	// NAT draws from the ports above 9999, so these cannot come back by chance.
	for port, bytes := range map[int]int{5000: 1, 5001: 4000} {
		listen(nil, port)
		if (udpFlow{listen(pod.Namespace, port), server}).arrives(t, bytes).Port == port {
			t.Errorf("a datagram of %d bytes has got port %d of the host", bytes, port)
		}
	}
	netlab.ServeTCP(t, nil, f.Say("0.0.0.0:5002"))
	var l net.Listener
	var c net.Conn
	var err error
	n.Internet.Do(t, func() { l, err = net.Listen("tcp", netlab.At(f.Internet, 0)) })
	netlab.Must(t, err)
	defer l.Close()
	pod.Do(t, func() {
		c, err = (&net.Dialer{LocalAddr: &net.TCPAddr{Port: 5002}, Timeout: node.Patience}).Dial("tcp", l.Addr().String())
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

// The router knows only the second subnet of the uplink. Only IPv4 has SNAT, which names an address.
func TestNATOnAnUplinkWithTwoSubnets(t *testing.T) {
	n := node.New(t)
	clone := n.BootWorkload(t, "clone", "clone", nil)
	n.Kill(t)
	netlab.Run(t, "sh", "-ec", strings.Join([]string{
		"ip addr flush dev up0", "ip addr add 192.168.77.2/24 dev up0", "ip addr add " + netlab.HostAddr + "/24 dev up0",
		"ip route replace default via " + netlab.InternetAddr,
	}, ";"))
	n.Start(t)
	f := udpFlow{netlab.ListenUDP(t, clone.Namespace, 0), internetServer(t, n, netlab.IPv4)}
	if got := f.arrives(t, 1).IP.String(); got != netlab.HostAddr {
		t.Errorf("the flow arrives from %s, and the host's own from %s", got, netlab.HostAddr)
	}
}
