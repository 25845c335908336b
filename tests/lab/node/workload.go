package node

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
	"mknet/tests/lab/netlab"
)

// Keys are keys of a network configuration.
type Keys = map[string]any

// Snapshot is the guest of every clone.
var Snapshot = Keys{"address": "192.168.241.2/24", "gateway": "192.168.241.1", "mac": "06:00:00:00:00:02", "gatewayMAC": "06:00:00:00:00:01"}

// SnapshotAddr6 is that guest's IPv6 address on a dual-stack node.
const SnapshotAddr6 = "fd00:241::2"

// Kinds lists every mode, and "clone". A test that runs over them covers a new mode, too.
func Kinds() (all []string) {
	for _, mode := range endpoint.Modes() {
		all = append(all, string(mode))
	}
	return append(all, "clone")
}

// Workload is an endpoint with the namespace in which its programs run.
type Workload struct {
	*netlab.Namespace
	Endpoint endpoint.Endpoint
	Sandbox  *netlab.Namespace
	Call     Call   // of its ADD, with prevResult
	Stop     func() // ends the VMM or the shim
}

// Addr is the endpoint's address on the node.
func (w *Workload) Addr() string { return w.Endpoint.Address.String() }

// AddrIn is Addr for either family.
func (w *Workload) AddrIn(f netlab.Family) string { return f.Of(w.Endpoint) }

// CNI repeats the call of the ADD with another verb.
func (w *Workload) CNI(t *testing.T, n *Node, verb string) error {
	w.Call.Verb = verb
	_, err := n.CNI(t, w.Call)
	return err
}

// AddWorkload makes an endpoint of a kind: a mode, or "clone".
func (n *Node) AddWorkload(t *testing.T, kind, name string, more Keys) *Workload {
	t.Helper()
	w := &Workload{Sandbox: netlab.New(t), Stop: func() {}}
	config := Keys{"mode": kind, "dns": Keys{"nameservers": []string{netlab.InternetAddr}}}
	if kind == "clone" {
		config["mode"], config["guest"] = "tap", n.Snapshot(t)
	}
	maps.Copy(config, more)
	w.Call = Call{ContainerID: name, Netns: w.Sandbox.Path(), IfName: "eth0", Config: config}
	config["prevResult"] = n.AddResult(t, w.Call)
	w.Endpoint = endpoint.Find(n.List(t), name)[0]
	return w
}

// Snapshot returns the key "guest" for clones on this node.
func (n *Node) Snapshot(t *testing.T) Keys {
	config, err := os.ReadFile(n.Config)
	netlab.Must(t, err)
	guest := maps.Clone(Snapshot)
	if strings.Contains(string(config), "childPool6") {
		guest["address6"] = SnapshotAddr6 + "/64"
	}
	return guest
}

// BootWorkload adds an endpoint and brings its workload online, in each family that it has.
func (n *Node) BootWorkload(t *testing.T, kind, name string, more Keys) (w *Workload) {
	t.Helper()
	switch kind {
	case "veth":
		w = n.AddWorkload(t, kind, name, more)
		w.Namespace = w.Sandbox
		return w
	case "multikernel":
		w = n.AddWorkload(t, kind, name, more)
		child := n.Boot(t, w.Endpoint, "1")
		w.Namespace, w.Stop = child.Namespace, func() { child.Halt(t) }
		return w
	case "netdev":
		guest, config := Vnet(t, "mk-"+name), Keys{"device": "mk-" + name}
		maps.Copy(config, more)
		w = n.AddWorkload(t, kind, name, config)
		w.Namespace = guest
	default:
		w = n.AddWorkload(t, kind, name, more)
		w.PlugTAP(t)
	}
	w.DHCP(t)
	return w
}

// PlugTAP makes a guest with a NIC, but without an address.
func (w *Workload) PlugTAP(t *testing.T) {
	w.Namespace = netlab.New(t)
	w.Run(t, "sh", "-ec", "ip tuntap add ens1 mode tap; ip link set ens1 up address "+w.Endpoint.Guest.MAC.String())
	w.RunVMM(t)
}

// Vnet makes a device like mk_vnet, whose ends have one MAC address, and returns the child.
func Vnet(t *testing.T, name string) *netlab.Namespace {
	guest := netlab.New(t)
	netlab.Run(t, "ip", "link", "add", name, "address", "06:00:00:00:00:07", "type", "veth", "peer", "name", "ens1", "address", "06:00:00:00:00:07", "netns", guest.Name)
	t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", name) }) // fails if mknet has deleted it
	guest.Run(t, "ip", "link", "set", "ens1", "up")
	return guest
}

// RunVMM copies frames between the endpoint's TAP and the guest's NIC.
func (w *Workload) RunVMM(t *testing.T) {
	ends := []*os.File{OpenTAP(t, w.Sandbox, w.Endpoint.TAP.Name), OpenTAP(t, w.Namespace, "ens1")}
	for i := range ends {
		frame := make([]byte, 1<<17)
		netlab.Serve(t, ends[1-i], func(fd int) error {
			size, err := unix.Read(fd, frame)
			if err == nil {
				_, _ = ends[i].Write(frame[:size]) // fails while the link is down; a VMM drops the frame
			}
			return err
		})
	}
	w.Stop = func() { ends[0].Close(); ends[1].Close() }
	t.Cleanup(w.Stop)
}

// OpenTAP uses the flags of Firecracker.
func OpenTAP(t *testing.T, ns *netlab.Namespace, name string) *os.File {
	queue, err := ns.OpenQueue(name, unix.IFF_TAP)
	netlab.Must(t, err)
	return queue
}

// DHCP configures the guest, but leaves its MTU at 1500, as ip= would. IPv6 is static,
// because DHCPv6 takes seconds.
func (w *Workload) DHCP(t *testing.T) {
	t.Helper()
	w.setStatic6(t)
	script := netlab.WriteFile(t, "#!/bin/sh\n[ $1 = bound ] || exit 0\nip addr replace $ip/$mask dev ens1\nip route replace default via $router\necho $ip/$mask $router $dns $mtu\n")
	g, servers := w.Endpoint.GuestView(), w.Call.Config["dns"].(Keys)["nameservers"].([]string)
	servers = slices.DeleteFunc(slices.Clone(servers), func(s string) bool { return strings.Contains(s, ":") })
	netlab.Contains(t, w.Run(t, "busybox", "udhcpc", "-fqn", "-t50", "-T1", "-i", "ens1", "-s", script), fmt.Sprintf("%s %s %s %d", g.Address, g.Gateway, strings.Join(servers, " "), MTUBytes))
}

// Dial is like TryDial, but an error ends the test.
func (w *Workload) Dial(t *testing.T, network, addr string) net.Conn {
	t.Helper()
	c, err := w.TryDial(t, network, addr)
	netlab.Must(t, err)
	return c
}

// Connect returns both ends of a TCP connection to the internet.
func (n *Node) Connect(t *testing.T, w *Workload) (client, server net.Conn) {
	return n.ConnectIn(t, w, netlab.IPv4)
}

// ConnectIn is Connect for either family.
func (n *Node) ConnectIn(t *testing.T, w *Workload, f netlab.Family) (client, server net.Conn) {
	var l net.Listener
	var err error
	n.Internet.Do(t, func() { l, err = net.Listen("tcp", netlab.At(f.Internet, 0)) })
	netlab.Must(t, err)
	defer l.Close()
	client = w.Dial(t, "tcp", l.Addr().String())
	netlab.Must(t, client.SetDeadline(time.Now().Add(Patience)))
	server, err = l.Accept()
	netlab.Must(t, err)
	t.Cleanup(func() { server.Close() })
	return client, server
}

// BeginFlows sends one datagram from each of count new sockets.
func (w *Workload) BeginFlows(t *testing.T, count int, server netip.AddrPort) {
	var err error
	w.Do(t, func() {
		for range count {
			var c *net.UDPConn
			if c, err = net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(server)); err != nil {
				return
			}
			_, _ = c.Write([]byte{1}) // the caller repeats lost ones
			c.Close()
		}
	})
	netlab.Must(t, err)
}

// TryDial opens a connection until the test ends.
func (w *Workload) TryDial(t *testing.T, network, addr string) (c net.Conn, err error) {
	w.Do(t, func() { c, err = net.DialTimeout(network, addr, 20*time.Second) })
	if err == nil {
		t.Cleanup(func() { c.Close() })
	}
	return c, err
}

// Rejected needs a server at addr, or the error could come from there.
func (w *Workload) Rejected(t *testing.T, network, addr string) {
	t.Helper()
	c, err := w.TryDial(t, network, addr)
	if err == nil && network == "udp" {
		err = netlab.SendAndWait(c)
	}
	if !errors.Is(err, unix.ECONNREFUSED) {
		t.Errorf("%s to %s: %v, want a refusal", network, addr, err)
	}
}

// SetStatic configures the guest as ip= would.
func (w *Workload) SetStatic(t *testing.T) {
	g := w.Endpoint.GuestView()
	w.Run(t, "sh", "-ec", "ip addr add $0 dev ens1; ip route add default via $1", g.Address.String(), g.Gateway.String())
	w.setStatic6(t)
}

func (w *Workload) setStatic6(t *testing.T) {
	if w.Endpoint.DualStack() {
		w.Run(t, "sh", "-ec", "ip addr replace $0 dev ens1 nodad; ip -6 route replace default via fe80::1 dev ens1", w.Endpoint.GuestView().Address6.String())
	}
}

// WaitLearned waits until the namespace knows the guest's MAC address, in an entry that does not count
// against the kernel's limit.
func (w *Workload) WaitLearned(t *testing.T, mac string) {
	t.Helper()
	netlab.Eventually(t, Patience, func() error {
		_, err := w.Sandbox.Try("sh", "-c", `ip neigh show $0 | grep "$1 extern_learn"`, w.Addr(), mac)
		return err
	})
}

// NoDatagramArrives fails the test if a workload reaches addr, which is in the namespace.
func NoDatagramArrives(t *testing.T, in *netlab.Namespace, addr string, from ...*Workload) {
	t.Helper()
	to := netip.MustParseAddrPort(netlab.At(addr, 7000))
	family := endpoint.FamilyOf(to.Addr())
	receiver := netlab.ListenUDPIn(t, in, family, 7000)
	defer receiver.Close()
	for _, w := range from {
		_, err := netlab.ListenUDPIn(t, w.Namespace, family, 0).WriteToUDPAddrPort([]byte(w.Endpoint.ContainerID), to)
		netlab.Must(t, err)
	}
	if text, err := netlab.Arrived(t, receiver); err == nil {
		t.Errorf("%s reaches %s", text, addr)
	}
}
