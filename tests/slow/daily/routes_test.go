package daily

import (
	"fmt"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

// These hosts have routes and links for which ADD must not refuse a pod.

// awaitEgress waits until mknetd has read the host.
func (h *host) awaitEgress(t *testing.T, link string) {
	t.Helper()
	if h.mknet != nil {
		h.mknet.AwaitEgress(t, link)
	}
}

// viaVPN moves the IPv4 default route. That also shows when mknetd has seen the changes before it.
func (h *host) viaVPN(t *testing.T, mtuBytes int) (undo func()) {
	t.Helper()
	netlab.Shell(t, `ip link add vpn0 mtu $1 type veth peer name vpn0 mtu $1 netns $0
		ip -n $0 addr add 10.8.0.1/24 dev vpn0; ip -n $0 link set vpn0 up
		ip addr add 10.8.0.2/24 dev vpn0; ip link set vpn0 up; ip route replace default via 10.8.0.1`, h.internet.Name, fmt.Sprint(mtuBytes))
	h.awaitEgress(t, "vpn0")
	return func() {
		netlab.Shell(t, "ip route replace default via $0; ip link del vpn0", netlab.InternetAddr)
		h.awaitEgress(t, netlab.UplinkName)
	}
}

// The VPN is too small for IPv6, which leaves by the NIC.
func smallVPN(t *testing.T, h *host) {
	defer h.viaVPN(t, 1220)()
	p := h.pod(t)
	netlab.MustPing(t, p.Namespace, family.Pick("10.8.0.1", family.Internet), "-s1230", "-Mdont")
	if h.mknet != nil {
		h.mknet.AwaitRepair(t)
		h.mknet.DoctorSilent(t)
	}
}

// BGP daemons and DHCPv6 clients add the first route. The second is a part that another site uses.
func routesInSubnet(t *testing.T, h *host) {
	for _, route := range []string{"unreachable " + first.prefix(), family.Pick("10.91.0.224/27", "fd00:91::8000:0:0:0/65") + " via " + family.Internet} {
		sh(t, nil, "ip route add "+route)
		defer sh(t, nil, "ip route del "+route)
	}
	h.viaVPN(t, node.MTUBytes)()
	p := h.pod(t)
	h.online(t, p.Namespace, p.addr)
	netlab.Must(t, p.check())
}

// The plugin bridge leaves its link, with the gateway's address and a route to the subnet.
func leftoverBridge(t *testing.T, h *host) {
	old := network{"old", "10.96.0.0/24", "fd00:96::/64", first.routes}
	sh(t, nil, "ip link add cni0 up type bridge; ip addr add 10.96.0.1/24 dev cni0; ip addr add fd00:96::1/64 dev cni0 nodad")
	defer sh(t, nil, "ip link del cni0")
	p := attach(t, container(t), "eth0", old, h.delegated(old))
	h.online(t, p.Namespace, p.addr)
	netlab.Must(t, p.check())
}
