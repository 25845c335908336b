package daily

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func neighbours(t *testing.T, h *host) {
	p := h.pod(t)
	h.online(t, p.Namespace, p.addr)
	netlab.MustConnect(t, p.Namespace, netlab.At(p.gateway, 80))
	for server, want := range map[string]string{h.peer.addr: p.addr, family.Internet: family.Host} {
		if got := query(t, p.Namespace, 0, server, "?"); !isFrom(got, want) {
			t.Errorf("%s sees the source %s, want %s", server, got, want)
		}
	}
	netlab.Must(t, p.check())
}

func publishedPort(t *testing.T, h *host) {
	p := h.pod(t, portmap("tcp", 8080, 80))
	for _, from := range []*netlab.Namespace{h.internet, nil, h.peer.Namespace, p.Namespace} {
		netlab.MustConnect(t, from, netlab.At(family.Host, 8080))
	}
	netlab.MustConnect(t, nil, "127.0.0.1:8080")
}

// The new container wants the address at once. CNI's conventions have two ways to ask.
func fixedAddress(t *testing.T, h *host) {
	addr := inFamily("10.91.0.200")
	ips := conf{"ips": []string{inFamily("10.91.0.200/24")}}
	for key, value := range (conf{"runtimeConfig": ips, "args": conf{"cni": ips}}) {
		plugin := h.plugin(first)
		plugin[key] = value
		p := attach(t, container(t), "eth0", first, plugin)
		if p.addr != addr {
			t.Fatalf("%s asks for %s, the pod has %s", key, addr, p.addr)
		}
		h.online(t, p.Namespace, addr)
		p.del(t)
	}
}

func largeDatagrams(t *testing.T, h *host) {
	p := h.pod(t)
	for _, server := range []string{h.peer.addr, family.Internet} {
		query(t, p.Namespace, 0, server, strings.Repeat("0123456789", 6000))
	}
}

func manyQueries(t *testing.T, h *host) {
	p := h.pod(t)
	var err error
	p.Do(t, func() {
		for port := 40000; port < 45000 && err == nil; port++ {
			_, err = ask(port, family.Internet, "?")
		}
	})
	netlab.Must(t, err)
	h.online(t, p.Namespace, p.addr)
}

// NFS servers refuse clients with a port above 1023.
func lowSourcePort(t *testing.T, h *host) {
	if got := query(t, h.peer.Namespace, 801, family.Internet, "?"); netip.MustParseAddrPort(got).Port() > 1023 {
		t.Errorf("port 801 arrives as %s", got)
	}
}

// A game server or a VPN announces itself from its published port.
func publishedSourcePort(t *testing.T, h *host) {
	p := h.pod(t, portmap("udp", 7777, 7777))
	netlab.Eventually(t, node.Patience, func() error {
		if got := query(t, p.Namespace, 7777, family.Internet, "?"); got != netlab.At(family.Host, 7777) {
			return fmt.Errorf("port 7777 arrives as %s", got)
		}
		return nil
	})
}

func icmpErrors(t *testing.T, h *host) {
	p := h.pod(t)
	eventually(t, p.Namespace, "ping -nc1 -W1 -t1 "+family.Internet, "Time to live exceeded")
	sh(t, nil, "ip route add "+family.Internet+" dev up0 mtu lock 1300")
	defer sh(t, nil, "ip route del "+family.Internet)
	eventually(t, p.Namespace, "ping -nc1 -W1 -Mdo -s1330 "+family.Internet, "1300")
}

// The DEL of ptp fails if the interface has a second IPv6 address.
const dropForeign = "ip addr flush dev eth0 to 192.0.2.0/24"

// mknet drops packets with a source address that it did not give to the pod.
func foreignSource(t *testing.T, h *host) {
	p := h.pod(t)
	sh(t, p.Namespace, "ip addr add 192.0.2.7/32 dev eth0")
	defer sh(t, p.Namespace, dropForeign)
	sh(t, nil, "ip route add 192.0.2.7 dev "+p.hostLink)
	if h.mknet == nil {
		netlab.MustPing(t, p.Namespace, p.gateway, "-I", inFamily("192.0.2.7"))
	} else {
		netlab.MustNotPing(t, p.Namespace, p.gateway, "-I", inFamily("192.0.2.7"))
	}
}

// On mknet, other machines reach a masqueraded pod only by published ports.
func unpublishedPort(t *testing.T, h *host) {
	sh(t, h.internet, "ip route add "+first.prefix()+" via "+family.Host)
	defer sh(t, h.internet, "ip route del "+first.prefix())
	if h.mknet == nil {
		netlab.MustConnect(t, h.internet, netlab.At(h.peer.addr, 80))
	} else {
		netlab.MustNotConnect(t, h.internet, netlab.At(h.peer.addr, 80))
	}
}

// The plugin bandwidth sets the limits. mk-cni also has that capability itself.
func bandwidthLimits(t *testing.T, h *host) {
	const rate, burst, bytes = 4_000_000, 1_000_000, 300_000 // bit/s, bit
	limit := func(plugins ...conf) {
		for _, way := range []string{"ingress", "egress"} {
			plugins[len(plugins)-1]["runtimeConfig"] = conf{"bandwidth": conf{way + "Rate": rate, way + "Burst": burst}}
			p := attach(t, container(t), "eth0", first, plugins...)
			// mknetd closes the direct path while the container starts.
			netlab.Eventually(t, node.Patience, func() error {
				began := time.Now()
				for range bytes / 1000 {
					query(t, p.Namespace, 0, h.peer.addr, strings.Repeat("x", 1000))
				}
				if took, least := time.Since(began), (8*bytes-burst)*time.Second/rate; took < least {
					return fmt.Errorf("%v: %d bytes took %s, the limit wants %s", plugins, bytes, took, least)
				}
				return nil
			})
		}
	}
	if h.mknet != nil {
		limit(h.plugin(first))
		if !node.HasTCX() { // then the manual offers only the capability
			return
		}
	}
	plugins := []conf{h.plugin(first), {"type": "bandwidth", "capabilities": conf{"bandwidth": true}}}
	list, err := json.Marshal(conf{"cniVersion": "1.1.0", "name": first.name, "plugins": plugins})
	netlab.Must(t, err)
	netlab.Must(t, os.MkdirAll("/etc/cni/net.d", 0o755))
	defer os.RemoveAll("/etc/cni/net.d")
	netlab.Must(t, os.WriteFile("/etc/cni/net.d/10-first.conflist", list, 0o600))
	limit(plugins...)
}
