//go:build callers

package engines

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/net/icmp"
	"golang.org/x/net/ipv4"
	"golang.org/x/net/ipv6"

	"mknet/tests/lab/netlab"
)

// The ports of a party.
const publicPort, loopbackPort, privatePort = 80, 81, 82

var partyPorts = []int{publicPort, loopbackPort, privatePort}

// A party sends and receives probes: a container, a pod, the host or another machine.
type party struct {
	name      string
	ns        *netlab.Namespace
	addresses []netip.Addr // IPv4 first
	hostPort  int          // leads to publicPort, and the next one to loopbackPort
}

// startParty runs a container. With a hostPort, it publishes two ports.
func (h *host) startParty(t *testing.T, name, network string, hostPort int) party {
	flags := ""
	if hostPort != 0 {
		flags = fmt.Sprintf("-p %[1]d:80 -p %[1]d:80/udp -p 127.0.0.1:%[2]d:81 -p 127.0.0.1:%[2]d:81/udp", hostPort, hostPort+1)
	}
	h.sh(t, fmt.Sprintf("$E run -d --stop-timeout 0 --name %s --network %s %s box sleep 900", name, network, flags))
	const format = "'{{range .NetworkSettings.Networks}}{{.IPAddress}} {{.GlobalIPv6Address}}{{end}}' "
	p := newParty(t, name, h.namespaceOf(t, name), strings.Fields(h.sh(t, "$E inspect -f "+format+name))...)
	p.hostPort = hostPort
	return p
}

func newParty(t *testing.T, name string, ns *netlab.Namespace, addresses ...string) party {
	p := party{name: name, ns: ns}
	for _, a := range addresses {
		p.addresses = append(p.addresses, netip.MustParseAddr(a))
	}
	for _, port := range partyPorts {
		netlab.ServeTCP(t, ns, netlab.At("0.0.0.0", port))
		netlab.ServeTCP(t, ns, netlab.At("::", port))
	}
	return p
}

// waysTo lists the probes that arrive at the other party's own addresses, such as "udp6/80".
func (p party) waysTo(t *testing.T, to party) (open []string) {
	for i, address := range to.addresses {
		family := []string{"4", "6"}[i]
		for _, port := range partyPorts {
			at := netlab.At(address.String(), port)
			if netlab.ProbeTCP(p.ns, netip.Addr{}, at) == nil {
				open = append(open, fmt.Sprintf("tcp%s/%d", family, port))
			}
			if p.delivers(t, to, "udp"+family, at, netlab.At("", port)) {
				open = append(open, fmt.Sprintf("udp%s/%d", family, port))
			}
		}
		if p.delivers(t, to, []string{"ip4:1", "ip6:58"}[i], address.String(), "") {
			open = append(open, "ping"+family)
		}
	}
	return open
}

// delivers sends one echo request, raw or inside UDP. It looks at the receiver, because a leak needs no reply.
func (p party) delivers(t *testing.T, to party, network, address, listenAt string) bool {
	var receiver net.PacketConn
	netlab.Must(t, to.ns.Enter(func() (err error) {
		receiver, err = net.ListenPacket(network, listenAt)
		return err
	}))
	defer receiver.Close()
	marker := []byte(rand.Text())
	request := icmp.Message{Type: ipv4.ICMPTypeEcho, Body: &icmp.Echo{ID: int(marker[0])<<8 | int(marker[1]), Data: marker}}
	if network == "ip6:58" {
		request.Type = ipv6.ICMPTypeEchoRequest
	}
	packet, err := request.Marshal(nil)
	netlab.Must(t, err)
	p.ns.Do(t, func() {
		if c, err := net.Dial(network, address); err == nil { // an internal bridge has no route
			_, _ = c.Write(packet) // the host's firewall may refuse it
			c.Close()
		}
	})
	netlab.Flush(t)
	for {
		got, err := netlab.Waiting(receiver)
		if err != nil || bytes.Contains(got, marker) {
			return err == nil
		}
	}
}
