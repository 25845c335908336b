package daily

import (
	"slices"
	"testing"

	"mknet/tests/lab/netlab"
)

// The owner must set the routes again, but the addresses stay.
func linkFlap(t *testing.T, h *host) {
	p := h.pod(t)
	sh(t, p.Namespace, "ip link set eth0 down; ip link set eth0 up; ip route flush dev eth0; ip route add default dev eth0 onlink via "+p.gateway)
	for _, addr := range []string{p.addr + "/", "fe80::"} {
		eventually(t, p.Namespace, "ip addr show dev eth0 -tentative", addr)
	}
	h.online(t, p.Namespace, p.addr)
	p.del(t) // else doctor names the lost routes of the other family
}

func disabledInNamespace(t *testing.T, h *host) {
	ns := container(t)
	sh(t, ns, "sysctl net.ipv6.conf.all.disable_ipv6=1")
	p := attach(t, ns, "eth0", first, h.plugin(first))
	h.online(t, ns, p.addr)
	netlab.MustConnect(t, ns, "[::1]:80")
}

func ipv6First(t *testing.T, h *host) {
	n := network{"reversed", "10.97.0.0/24", "fd00:97::/64", first.routes}
	plugin := h.delegated(n)
	slices.Reverse(plugin["ipam"].(conf)["ranges"].([][]conf))
	p := attach(t, container(t), "eth0", n, plugin)
	if p.result.IPs[0].Address.IP.To4() != nil {
		t.Errorf("the result has %v, want IPv6 first", p.result.IPs)
	}
	netlab.Must(t, p.check())
}

func idleIPv6Route(t *testing.T, h *host) {
	n := network{name: "single"}
	plugin := h.delegated(n)
	plugin["ipam"] = conf{"type": "host-local", "subnet": "10.98.0.0/24", "routes": first.routes}
	p := attach(t, container(t), "eth0", n, plugin)
	h.online(t, p.Namespace, p.addr)
}
