package daily

import (
	"net/netip"
	"testing"

	"mknet/tests/lab/netlab"
)

func secondNetwork(t *testing.T, h *host) {
	eth0 := h.pod(t)
	rules := sh(t, eth0.Namespace, "ip rule")
	net1 := attach(t, eth0.Namespace, "net1", second, h.plugin(second))
	if !netip.MustParsePrefix(second.prefix()).Contains(netip.MustParseAddr(net1.addr)) {
		t.Errorf("the second interface has %s, want one of %s", net1.addr, second.prefix())
	}
	for _, p := range []*pod{eth0, net1} {
		h.online(t, p.Namespace, p.addr)
		netlab.Must(t, p.check())
	}
	net1.del(t)
	h.online(t, eth0.Namespace, eth0.addr)
	eventually(t, eth0.Namespace, "ip rule", rules)
}

// A storage network must not become the way to the internet.
func withheldDefault(t *testing.T, h *host) {
	storage := network{"storage", "10.93.0.0/24", "fd00:93::/64", []conf{{"dst": inFamily("192.0.2.0/24")}}}
	alone := attach(t, container(t), "eth0", storage, h.delegated(storage))
	netlab.MustConnect(t, nil, netlab.At(alone.addr, 80))
	eth0 := h.pod(t)
	net1 := attach(t, eth0.Namespace, "net1", storage, h.delegated(storage))
	eth0.unplug(t)
	h.leftAlone(t, net1)
	if route := sh(t, net1.Namespace, "ip route show default"); route != "" {
		t.Errorf("after the DEL of eth0: %s", route)
	}
	netlab.MustConnect(t, net1.Namespace, netlab.At(alone.addr, 80))
	netlab.Must(t, net1.check())
}

func tunedRoutes(t *testing.T, h *host) {
	backup := network{"backup", "10.94.0.0/24", "fd00:94::/64", []conf{{"dst": family.Anywhere().String(), "priority": 2000}, {"dst": inFamily("192.0.2.0/24"), "table": 7}}}
	eth0 := h.pod(t)
	net1 := attach(t, eth0.Namespace, "net1", backup, h.delegated(backup))
	eventually(t, net1.Namespace, "ip route show default dev net1", "metric 2000")
	eventually(t, net1.Namespace, "ip route show table 7", "192.0.2.0/24 via "+net1.gateway)
	eth0.unplug(t)
	h.online(t, net1.Namespace, net1.addr)
}

// The test of the plugin ptp for dual stack has such a network.
func narrowSubnet(t *testing.T, h *host) {
	narrow := network{"narrow", "10.95.0.0/24", "2001:db8:1::/66", []conf{{"dst": "0.0.0.0/0"}}}
	plugin := h.delegated(narrow)
	plugin["mtu"] = 5000
	p := attach(t, container(t), "eth0", narrow, plugin)
	netlab.MustPing(t, p.Namespace, p.gateway, "-s4900", "-Mdo")
	if route := sh(t, p.Namespace, "ip route show default"); (route == "") != isIPv6() {
		t.Errorf("the default route is %q", route)
	}
	netlab.Must(t, p.check())
	p.unplug(t)
}

// ptp cannot do this: its routes for the two interfaces collide.
func TestTwoInterfacesOfOnePool(t *testing.T) {
	h := withPools(t)
	h.start(t)
	h.eachFamily(t, func(t *testing.T) { twoInterfacesOfOnePool(t, h) })
}

func twoInterfacesOfOnePool(t *testing.T, h *host) {
	eth0 := h.pod(t)
	net1 := attach(t, eth0.Namespace, "net1", second, h.plugin(first))
	for _, p := range []*pod{eth0, net1} {
		h.online(t, p.Namespace, p.addr)
		netlab.Must(t, p.check())
	}
	if got := query(t, eth0.Namespace, 0, h.peer.addr, "?"); !isFrom(got, eth0.addr) {
		t.Errorf("the pod sends from %s, want its first address %s", got, eth0.addr)
	}
	eth0.unplug(t)
	eventually(t, net1.Namespace, "ip route show default", "net1")
	h.online(t, net1.Namespace, net1.addr)
	netlab.Must(t, net1.check())
	h.mknet.AwaitRepair(t)
	h.mknet.DoctorSilent(t)
}

// The DEL has succeeded for the runtime, but mknetd has not done it yet.
func TestFixedAddressAfterAQueuedDel(t *testing.T) {
	h := withPools(t)
	plugin := h.plugin(first)
	plugin["runtimeConfig"] = conf{"ips": []string{"10.91.0.200/24", "fd00:91::200/64"}}
	old, next := attach(t, container(t), "eth0", first, plugin), container(t)
	h.mknet.Kill(t)
	old.del(t)
	h.mknet.Start(t)
	attach(t, next, "eth0", first, plugin)
	netlab.MustConnect(t, nil, netlab.At(old.addr, 80))
}
