package guests

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/netip"
	"strings"
	"testing"

	"github.com/cilium/ebpf"
	"github.com/cilium/ebpf/asm"
	types100 "github.com/containernetworking/cni/pkg/types/100"
	"github.com/vishvananda/netlink"

	"mknet/tests/netlab"
	"mknet/tests/node"
)

func TestTAPAndResult(t *testing.T) {
	n, ns := node.New(t), netlab.New(t)
	var r types100.Result
	must(t, json.Unmarshal(n.AddResult(t, node.Call{
		ContainerID: "vm", Netns: ns.Path(), IfName: "veth0", Config: keys{"mode": "tap", "dhcp": false, "tap": keys{"queues": 2, "owner": 1, "group": 4568}},
		Args: "TC_REDIRECT_TAP_NAME=fc0;TC_REDIRECT_TAP_UID=4567;MAC=06:00:00:00:00:09",
	}), &r))
	contains(t, ns.Run(t, "ip", "-d", "link", "show", "fc0"), "type tap", "vnet_hdr on", "multi_queue", "user 4567", "group 4568", "mtu 1400")
	tap, guest, ip := r.Interfaces[2], r.Interfaces[3], r.IPs[1]
	if tap.Name != "fc0" || tap.Sandbox != ns.Path() || guest.Name != "fc0" || guest.Sandbox != "vm" || guest.Mac != "06:00:00:00:00:09" || *ip.Interface != 3 || !ip.Address.Contains(ip.Gateway) {
		t.Errorf("firecracker-go-sdk cannot use the TAP %v, the guest %v and the address %v", tap, guest, ip)
	}
	if sockets := ns.Run(t, "ss", "-Hlun"); strings.Contains(sockets, ":67") {
		t.Errorf("DHCP is on: %s", sockets)
	}
	n.AddResult(t, node.Call{ContainerID: "vm", Netns: ns.Path(), IfName: "veth1", Config: keys{"mode": "tap"}})
	contains(t, ns.Run(t, "ip", "-d", "link", "show", "tap1"), "user root")

	netlab.Run(t, "ip", "tuntap", "add", "vpn0", "mode", "tun")
	defer netlab.Run(t, "ip", "link", "del", "vpn0")
	astray := maps.Clone(snapshot)
	astray["gateway"] = "10.0.0.1"
	for words, config := range map[string]keys{
		"already exists":        {"mode": "tap", "tap": keys{"name": "fc0"}},
		"must differ":           {"mode": "tap", "tap": keys{"name": "eth9"}},
		"from 1 to 256":         {"mode": "tap", "tap": keys{"queues": 257}},
		`unknown field "onwer"`: {"mode": "tap", "tap": keys{"onwer": 1}},
		"all four":              {"mode": "tap", "guest": keys{"address": "10.0.0.2/24"}},
		"another address in":    {"mode": "tap", "guest": astray},
		`are for mode "tap"`:    {"mode": "veth", "guest": snapshot},
		"need each other":       {"mode": "netdev"},
		"no such device":        {"mode": "netdev", "device": "mk-none"},
		"the host uses it":      {"mode": "netdev", "device": netlab.UplinkName},
		"not an Ethernet":       {"mode": "netdev", "device": "vpn0"},
		"its own links":         {"mode": "netdev", "device": r.Interfaces[1].Name},
	} {
		_, err := n.CNI(t, node.Call{Verb: "ADD", ContainerID: "bad", Netns: ns.Path(), IfName: "eth9", Config: config})
		contains(t, fmt.Sprint(err), words)
	}
	if all := n.List(t); len(all) != 2 {
		t.Errorf("refused ADDs have changed the endpoints: %v", all)
	}
	n.DoctorSilent(t)
}

func TestDHCPWorker(t *testing.T) {
	n := node.New(t)
	w := boot(t, n, "tap", "vm", nil)
	pid := strings.TrimSpace(netlab.Run(t, "pgrep", "-P", fmt.Sprint(n.DaemonPID()), "-f", "mknetd-dhcp"))
	contains(t, netlab.Run(t, "cat", "/proc/"+pid+"/status"), "Uid:\t65534\t65534\t65534", "CapPrm:\t0000000000000000")
	netlab.Run(t, "kill", "-KILL", pid)
	for _, size := range []int{0, 1, 300, 5000} {
		_, err := listenUDP(t, w.Namespace, 0).WriteToUDPAddrPort(make([]byte, size), netip.AddrPortFrom(w.ep.Gateway, 67))
		must(t, err)
	}
	w.dhcp(t)
}

func TestBorrowedDeviceStaysClosed(t *testing.T) {
	n := node.New(t, "auditInterval: 1s")
	w := boot(t, n, "netdev", "web", nil)
	again := node.Call{Verb: "ADD", ContainerID: "again", Netns: netlab.New(t).Path(), IfName: "eth0", Config: keys{"mode": "netdev", "device": "mk-web"}}
	_, err := n.CNI(t, again)
	contains(t, fmt.Sprint(err), "has borrowed it")
	netlab.MustPing(t, w.Namespace, netlab.InternetAddr)

	nic, err := netlink.LinkByName("mk-web")
	must(t, err)
	pass, err := ebpf.NewProgram(&ebpf.ProgramSpec{Type: ebpf.XDP, Instructions: asm.Instructions{asm.Mov.Imm(asm.R0, 2), asm.Return()}})
	must(t, err)
	defer pass.Close()
	must(t, netlink.LinkSetXdpFd(nic, pass.FD()))
	contains(t, fmt.Sprint(w.cni(t, n, "CHECK")), "XDP")
	_, err = n.CNI(t, again)
	contains(t, fmt.Sprint(err), "XDP")
	must(t, netlink.LinkSetXdpFd(nic, -1))

	w.sandbox.Remove(t) // without a DEL
	n.WaitDeleted(t, w.ep)
	must(t, netlink.LinkSetUp(nic)) // mk_vnet receives even if it is down
	netlab.Run(t, "sysctl", "net.ipv4.conf.all.rp_filter=0", "net.ipv4.conf.mk-web.rp_filter=0")
	noDatagramArrives(t, nil, "255.255.255.255", w)

	next := add(t, n, "netdev", "next", again.Config)
	next.Namespace = w.Namespace
	next.dhcp(t)
	netlab.MustPing(t, next.Namespace, netlab.InternetAddr)
	must(t, n.Del(t, next.ep))
}
