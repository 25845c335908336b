package daily

import (
	"encoding/json"
	"fmt"
	"net"
	"slices"
	"testing"

	"github.com/containernetworking/cni/pkg/invoke"
	"github.com/containernetworking/cni/pkg/types"
	"golang.org/x/sys/unix"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// podForGuest accepts other networks, because the veth that stands in for a TAP would count as one.
func (h *host) podForGuest(t *testing.T) *pod {
	t.Helper()
	plugin := h.plugin(first)
	plugin["otherNetworks"] = true
	return attach(t, container(t), "eth0", first, plugin)
}

// guest moves the pod's addresses to another network stack, behind the link tap0.
func guest(t *testing.T, p *pod) *netlab.Namespace {
	t.Helper()
	ns := container(t)
	netlab.Veth(t, netlab.End{NS: p.Namespace, Link: "tap0"}, netlab.End{NS: ns, Link: "eth0"})
	sh(t, p.Namespace, "ip -4 addr flush dev eth0 scope global")
	sh(t, ns, fmt.Sprintf("ip link set eth0 address %s; ip addr add %s dev eth0; ip route add default via %s dev eth0 onlink", p.mac, own(p.addr), p.gateway))
	return ns
}

// copyFrames gives the guest a copy of each frame, as a packet socket does for gVisor.
const copyFrames = `tc qdisc add dev eth0 ingress; tc qdisc add dev tap0 ingress
tc filter add dev eth0 ingress u32 match u32 0 0 action mirred egress mirror dev tap0
tc filter add dev tap0 ingress u32 match u32 0 0 action mirred egress redirect dev eth0`

func ownStack(t *testing.T, h *host) {
	p := h.podForGuest(t)
	sandbox := guest(t, p)
	sh(t, p.Namespace, copyFrames)
	h.leftAlone(t, p)
	h.online(t, sandbox, p.addr)
	if p.check() == nil {
		t.Error("CHECK does not miss the address of the result")
	}
}

// The kernel's argument ip= makes such a route. ptp needs proxy_arp for it.
func wholePrefix(t *testing.T, h *host) {
	p := h.podForGuest(t)
	vm := guest(t, p)
	sh(t, p.Namespace, copyFrames)
	sh(t, vm, "ip route add "+first.prefix()+" dev eth0")
	if h.mknet == nil {
		sh(t, nil, "sysctl net.ipv4.conf."+p.hostLink+".proxy_arp=1")
	}
	h.online(t, vm, p.addr)
}

// The VM gets the MAC address of the result, and the pod's interface another one.
func bridgedVM(t *testing.T, h *host) {
	p := h.pod(t)
	vm := guest(t, p)
	sh(t, p.Namespace, "ip link add br0 up type bridge; ip link set tap0 master br0; ip link set eth0 address 02:00:00:00:00:09 master br0")
	h.leftAlone(t, p)
	h.online(t, vm, p.addr)
}

// Without its tunnel, the pod must not get a default route again.
func vpnInPod(t *testing.T, h *host) {
	p := h.pod(t)
	sh(t, p.Namespace, "ip route del default; ip route add 198.51.100.0/24 via "+p.gateway)
	h.leftAlone(t, p)
	sh(t, p.Namespace, "ip tuntap add vpn0 mode tun; ip link set vpn0 up; ip route add default dev vpn0")
	h.leftAlone(t, p)
	h.online(t, p.Namespace, p.addr)
}

func renamedInterface(t *testing.T, h *host) {
	p := h.pod(t)
	sh(t, p.Namespace, "ip link set eth0 down; ip link set eth0 name wan alias uplink; ip link set wan up; ip route flush dev wan; ip route add default dev wan onlink via "+p.gateway)
	h.leftAlone(t, p)
	h.online(t, p.Namespace, p.addr)
	p.del(t) // doctor would miss the route of the other family
}

// WireGuard's guide hides the interface like this, so that the pod has only its tunnel.
func movedInterface(t *testing.T, h *host) {
	inner := container(t)
	p := h.pod(t)
	sh(t, p.Namespace, "ip link set eth0 netns "+inner.Name)
	sh(t, inner, "ip link set eth0 up; ip addr add "+own(p.addr)+" dev eth0; ip route add default dev eth0 onlink via "+p.gateway)
	h.leftAlone(t, p)
	h.online(t, inner, p.addr)
	if h.mknet != nil {
		h.mknet.AwaitRepair(t)
		h.mknet.DoctorSilent(t)
	}
	sh(t, inner, "ip link set eth0 netns "+p.Name) // ptp's DEL looks only there
	if h.mknet != nil {
		h.mknet.DoctorNames(t, "inside a pod is down")
	}
	p.del(t)
}

func tunedMAC(t *testing.T, h *host) {
	p := h.pod(t, conf{"type": "tuning", "mac": "02:00:5e:00:00:07"})
	netlab.Must(t, p.check())
	h.online(t, p.Namespace, p.addr)
	sh(t, p.Namespace, "ip link set eth0 address 02:00:5e:00:00:08")
	h.online(t, p.Namespace, p.addr)
	h.leftAlone(t, p)
}

func tunedMTU(t *testing.T, h *host) {
	p := h.pod(t, conf{"type": "tuning", "mtu": 1300})
	netlab.Must(t, p.check())
	h.leftAlone(t, p)
	var c net.Conn
	var err error
	h.peer.Do(t, func() { c, err = net.DialTimeout("tcp", netlab.At(p.addr, 80), node.Patience) })
	netlab.Must(t, err)
	defer c.Close()
	raw, err := c.(*net.TCPConn).SyscallConn()
	netlab.Must(t, err)
	netlab.Must(t, raw.Control(func(fd uintptr) {
		if mss, err := unix.GetsockoptInt(int(fd), unix.IPPROTO_TCP, unix.TCP_MAXSEG); err != nil || mss > 1300-40 {
			t.Errorf("the pod asks for segments of %d bytes, which its interface drops: %v", mss, err)
		}
	}))
}

// CHECK misses a route only if the result of the chain lists it.
func overriddenRoute(t *testing.T, h *host) {
	p := h.pod(t)
	sh(t, p.Namespace, "ip route del default; ip addr add 192.0.2.7/32 dev eth0")
	defer p.del(t)
	defer sh(t, p.Namespace, dropForeign)
	if h.mknet != nil {
		h.mknet.DoctorNames(t, "lost its "+family.String()+" default route")
	}
	if p.check() == nil {
		t.Error("CHECK does not miss the default route of the result")
	}
	p.result.Routes = slices.DeleteFunc(p.result.Routes, func(r *types.Route) bool { return r.Dst.IP.IsUnspecified() })
	plugin := h.plugin(first)
	plugin["cniVersion"], plugin["name"], plugin["prevResult"] = p.list.CNIVersion, p.list.Name, p.result
	text, err := json.Marshal(plugin)
	netlab.Must(t, err)
	args := &invoke.Args{Command: "CHECK", ContainerID: p.call.ContainerID, NetNS: p.Path(), IfName: "eth0", Path: p.cni.Path[0]}
	netlab.Must(t, invoke.ExecPluginWithoutResult(t.Context(), netlab.Program(t, plugin["type"].(string)), text, args, nil))
}

func sourceBasedRouting(t *testing.T, h *host) {
	p := attach(t, h.pod(t).Namespace, "net1", second, h.plugin(second), conf{"type": "sbr"})
	h.leftAlone(t, p)
	h.online(t, p.Namespace, p.addr)
}
