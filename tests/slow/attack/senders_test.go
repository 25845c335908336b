package attack

import (
	"encoding/binary"
	"math/bits"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"mknet/spec/endpoint"
	"mknet/spec/pump"
	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// sender is a workload that writes its own frames and virtio-net headers.
type sender struct {
	kind    string
	family  netlab.Family
	address netip.Addr // as it sees it
	link    []byte     // both MAC addresses; nil: its device has no Ethernet header
	device  *os.File
}

func (s sender) String() string { return s.kind + "/" + s.family.String() }

func etherType(f netlab.Family) uint16 {
	return map[netlab.Family]uint16{netlab.IPv4: unix.ETH_P_IP, netlab.IPv6: unix.ETH_P_IPV6}[f]
}

// senders returns an endpoint of each kind, once for each family. Its kind is also its name.
func senders(t *testing.T, n *node.Node) (all []sender) {
	t.Helper()
	pod, inPod := addEndpoint(t, n, "pod", map[string]any{"mode": "veth"})
	child, _ := addEndpoint(t, n, "child", map[string]any{"mode": "multikernel"})
	behindNIC := netlab.New(t)
	netlab.Run(t, "ip", "link", "add", "mk-nic", "type", "veth", "peer", "name", "ens1", "netns", behindNIC.Name)
	t.Cleanup(func() { netlab.Run(t, "ip", "link", "del", "mk-nic") })
	behindNIC.Run(t, "ip", "link", "set", "ens1", "up")
	borrower, _ := addEndpoint(t, n, "nic", map[string]any{"mode": "netdev", "device": "mk-nic"})
	tap, tapQueue := addTAP(t, n, "tap")
	clone, cloneQueue := addTAP(t, n, "clone")
	inChild := n.Boot(t, child, "1").Namespace
	for _, f := range netlab.Families {
		all = append(all,
			sender{"pod", f, pod.IP(f.Family).Address, macs(pod.Generation.HostMAC(), pod.PodMAC()), vnetSocket(t, f, inPod, "eth0")},
			sender{"child", f, child.IP(f.Family).Address, nil, vnetSocket(t, f, inChild, "mkn0")},
			guestSender("tap", f, tap, tapQueue), guestSender("clone", f, clone, cloneQueue), guestSender("nic", f, borrower, vnetSocket(t, f, behindNIC, "ens1")))
	}
	return all
}

func addEndpoint(t *testing.T, n *node.Node, name string, config map[string]any) (endpoint.Endpoint, *netlab.Namespace) {
	ns := netlab.New(t)
	config["dns"] = map[string]any{"nameservers": []string{netlab.InternetAddr}}
	n.AddResult(t, node.Call{ContainerID: name, Netns: ns.Path(), IfName: "eth0", Config: config})
	return endpoint.Find(n.List(t), name)[0], ns
}

// addTAP adds a guest of the kind "tap" or "clone", and opens its queue.
func addTAP(t *testing.T, n *node.Node, kind string) (endpoint.Endpoint, *os.File) {
	config := map[string]any{"mode": "tap"}
	if kind == "clone" {
		config["guest"] = n.Snapshot(t)
	}
	ep, ns := addEndpoint(t, n, kind, config)
	queue, err := ns.OpenQueue(ep.TAP.Name, unix.IFF_TAP)
	check(t, err)
	t.Cleanup(func() { queue.Close() })
	return ep, queue
}

func macs(to, from [6]byte) []byte { return append(to[:], from[:]...) }

func guestSender(kind string, f netlab.Family, ep endpoint.Endpoint, device *os.File) sender {
	return sender{kind, f, ownAddress(ep, f), macs(ep.Guest.GatewayMAC, ep.Guest.MAC), device}
}

// ownAddress returns a guest's address as the guest sees it.
func ownAddress(ep endpoint.Endpoint, f netlab.Family) netip.Addr {
	if f == netlab.IPv6 {
		return ep.GuestView().Address6.Addr()
	}
	return ep.GuestView().Address.Addr()
}

// vnetSocket opens a packet socket that takes virtio-net headers, as a TAP does.
func vnetSocket(t *testing.T, family netlab.Family, ns *netlab.Namespace, link string) *os.File {
	t.Helper()
	var fd int
	var l *net.Interface
	var err error
	ns.Do(t, func() {
		if l, err = net.InterfaceByName(link); err == nil {
			fd, err = unix.Socket(unix.AF_PACKET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, 0)
		}
	})
	check(t, err)
	f := os.NewFile(uintptr(fd), link)
	t.Cleanup(func() { f.Close() })
	check(t, unix.SetsockoptInt(fd, unix.SOL_PACKET, unix.PACKET_VNET_HDR, 1))
	check(t, unix.Bind(fd, &unix.SockaddrLinklayer{Ifindex: l.Index, Protocol: bits.ReverseBytes16(etherType(family))}))
	return f
}

// offloaded is an IP packet with its virtio-net header. CsumStart counts from the IP header.
type offloaded struct {
	pump.VnetHeader
	ip   []byte
	vlan []byte // tags before the IP header
}

func (s sender) send(o offloaded) error {
	var head []byte
	if s.link != nil {
		head = binary.BigEndian.AppendUint16(append(append(head, s.link...), o.vlan...), etherType(s.family))
	}
	if o.GSOType == pump.GSOTCPv4 && s.family == netlab.IPv6 {
		o.GSOType = pump.GSOTCPv6
	}
	if o.Flags&pump.VnetNeedsCsum != 0 {
		o.CsumStart += uint16(len(head))
	}
	_, err := s.device.Write(append(append(o.Append(nil), head...), o.ip...))
	return err
}

// confine gives endpoints a policy of their own.
func confine(t *testing.T, n *node.Node, rules string, names ...string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "rules.yaml")
	check(t, os.WriteFile(file, []byte(rules), 0o600))
	for _, name := range names {
		netlab.Run(t, n.Daemon, "policy", "set", name, "-f", file, "--config", n.Config)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
