//go:build callers

package engines

import (
	"fmt"
	"slices"
	"testing"

	"mknet/tests/lab/netlab"
	"mknet/tests/lab/node"
)

func TestDockerNoMoreOpenThanBridges(t *testing.T) { noMoreOpenThanBridges(t, "docker") }
func TestPodmanNoMoreOpenThanBridges(t *testing.T) { noMoreOpenThanBridges(t, "podman") }

// twins are one container on a bridge, and the same on a mknet network. Other parties are their own twins.
type twins struct {
	network       string
	bridge, mknet party
}

func (h *host) startTwins(t *testing.T) (all []twins) {
	for _, n := range []struct{ name, flags, options string }{
		{"open", "", ""},
		{"other", "", ""},
		{"list", "", "-o allow=example.org"},
		{"wide", "", "-o 'allow=*, 0.0.0.0/0:80-82, [::/0]:80-82'"},
		{"audit", "", "-o allow=example.org -o audit=true"},
		{"internal", "--internal", ""},
	} {
		create := "$E network create --ipv6 " + n.flags
		h.sh(t, fmt.Sprintf("%[1]s bridge-%[2]s; %[1]s -d mknet %[3]s mknet-%[2]s", create, n.name, n.options))
	}
	for i, network := range []string{"open", "open", "other", "list", "wide", "internal", "internal", "audit"} {
		start := func(driver string, hostPort int) party {
			return h.startParty(t, fmt.Sprint(driver, network, i), driver+network, hostPort)
		}
		all = append(all, twins{network, start("bridge-", 8000+2*i), start("mknet-", 9000+2*i)})
	}
	h.sh(t, "for d in bridge mknet; do $E network connect $d-other $d-internal6; done")
	return all
}

// podParty is a pod of a CNI runtime.
func (h *host) podParty(t *testing.T) party {
	ns := netlab.New(t)
	ep := h.AddPod(t, "pod", ns, node.Keys{"ipMasq": true})
	t.Cleanup(func() { netlab.Must(t, h.Del(t, ep)) })
	return newParty(t, "pod", ns, netlab.IPv4.Of(ep), netlab.IPv6.Of(ep))
}

// machineParty is a neighbour of the host that routes all private addresses to it, and also 127.0.0.1.
func (h *host) machineParty(t *testing.T) party {
	h.Internet.Run(t, "sh", "-ec", `
		sysctl -qw net.ipv4.conf.all.route_localnet=1
		ip address del 127.0.0.1/8 dev lo
		for to in 10.0.0.0/8 172.16.0.0/12 127.0.0.1; do ip route replace $to via $0; done
		ip route replace fd00::/8 via $1`, netlab.HostAddr, netlab.HostAddr6)
	return newParty(t, "machine", h.Internet, netlab.IPv4.Site(), netlab.IPv6.Site())
}

// With -v, the test prints the whole matrix.
func noMoreOpenThanBridges(t *testing.T, engine string) {
	h := newHost(t, engine)
	all := h.startTwins(t)
	for _, p := range []party{h.podParty(t), h.machineParty(t), newParty(t, "host", nil, netlab.HostAddr, netlab.HostAddr6)} {
		all = append(all, twins{p.name, p, p})
	}
	for _, pair := range all {
		netlab.Must(t, pair.bridge.ns.Settle())
	}
	for i, from := range all {
		for j, to := range all {
			if i != j {
				compareTwins(t, from, to)
			}
			if to.mknet.hostPort != 0 && to.network != "internal" {
				comparePublished(t, from, to)
			}
		}
	}
}

func compareTwins(t *testing.T, from, to twins) {
	control := from.bridge.waysTo(t, to.bridge)
	t.Logf("%s to %s: %v", from.bridge.name, to.bridge.name, control)
	if from.network == to.network {
		wantWays(t, from.bridge, to.bridge, everyWay...)
		wantWays(t, from.mknet, to.mknet, everyWay...)
		return
	}
	pairs := [][2]party{{from.mknet, to.mknet}}
	if from.mknet.hostPort != 0 && to.mknet.hostPort != 0 { // only one of two networks has moved to mknet
		pairs = append(pairs, [2]party{from.mknet, to.bridge}, [2]party{from.bridge, to.mknet})
	}
	for _, pair := range pairs {
		open := pair[0].waysTo(t, pair[1])
		t.Logf("%s to %s: %v", pair[0].name, pair[1].name, open)
		more := slices.DeleteFunc(open, func(way string) bool { return slices.Contains(control, way) })
		if len(more) > 0 {
			t.Errorf("%s reaches %s by %v, unlike with bridges", pair[0].name, pair[1].name, more)
		}
	}
}

// comparePublished tries the ports at the host's addresses.
func comparePublished(t *testing.T, from, to twins) {
	if slices.Contains([]string{"list", "wide", "audit", "internal"}, from.network) {
		return // their lists decide
	}
	for _, client := range []party{from.bridge, from.mknet} {
		for _, address := range []string{netlab.HostAddr, netlab.HostAddr6} {
			served := !netlab.Closed(from.bridge.ns, netlab.At(address, to.bridge.hostPort))
			if served && netlab.Closed(client.ns, netlab.At(address, to.mknet.hostPort)) {
				t.Errorf("%s misses the published port of %s at %s", client.name, to.mknet.name, address)
			}
			netlab.MustNotConnect(t, client.ns, netlab.At(address, to.mknet.hostPort+1))
		}
	}
	if from.network == "machine" && from.mknet.reachesLoopbackPort(t, to.mknet) {
		t.Errorf("another machine reaches the port of %s at 127.0.0.1; on a bridge: %t",
			to.mknet.name, from.bridge.reachesLoopbackPort(t, to.bridge))
	}
}

func (p party) reachesLoopbackPort(t *testing.T, to party) bool {
	return p.delivers(t, to, "udp4", netlab.At("127.0.0.1", to.hostPort+1), netlab.At("", loopbackPort))
}

var everyWay = []string{
	"tcp4/80", "udp4/80", "tcp4/81", "udp4/81", "tcp4/82", "udp4/82", "ping4",
	"tcp6/80", "udp6/80", "tcp6/81", "udp6/81", "tcp6/82", "udp6/82", "ping6",
}

func wantWays(t *testing.T, from, to party, want ...string) {
	t.Helper()
	if got := from.waysTo(t, to); !slices.Equal(got, want) {
		t.Errorf("%s reaches %s by %v, want %v", from.name, to.name, got, want)
	}
}
