package containers

import (
	"fmt"
	"net"
	"net/netip"
	"slices"

	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// maxPorts bounds the time for which other containers wait, because portmap runs iptables for each rule.
const maxPorts = 128

var protocolNames = map[policy.Protocol]string{policy.TCP: "tcp", policy.UDP: "udp"}

// port is a published port, as the CNI plugin portmap reads it.
type port struct {
	HostPort      uint16 `json:"hostPort"` // 0: the driver shall choose
	ContainerPort uint16 `json:"containerPort"`
	Protocol      string `json:"protocol"`
	HostIP        string `json:"hostIP,omitempty"`
}

// String has the form of the flag -p.
func (p port) String() string {
	host := fmt.Sprint(p.HostPort)
	if p.HostIP != "" {
		host = net.JoinHostPort(p.HostIP, host)
	}
	return fmt.Sprintf("%s:%d/%s", host, p.ContainerPort, p.Protocol)
}

// address is zero for all addresses of both families.
func (p port) address() netip.Addr {
	a, _ := netip.ParseAddr(p.HostIP)
	return a.Unmap()
}

// checkPorts is only for a member that publishes: left-over ports do not stop a container of an internal network.
func (m *member) checkPorts() error {
	if len(m.Ports) > maxPorts {
		return fmt.Errorf("a container can publish at most %d ports, and this one has %d", maxPorts, len(m.Ports))
	}
	for _, p := range m.Ports {
		switch {
		case p.HostPort == 0:
			return fmt.Errorf("port %d: name one port of the host, as in -p 8080:%[1]d, because Docker cannot show a port that a driver chooses", p.ContainerPort)
		case p.Protocol != "tcp" && p.Protocol != "udp":
			return fmt.Errorf("port %d: only TCP and UDP can be published", p.ContainerPort)
		case p.address().Is6() && m.IPAM6 == nil && !m.ofDocker():
			return fmt.Errorf("port %s: the network has no IPv6, so make it with --ipv6, or name an address of IPv4", p)
		}
	}
	return nil
}

func (c dockerCall) ports() (ports []port, _ error) {
	var bindings []struct {
		Proto                       uint8
		Port, HostPort, HostPortEnd uint16
		HostIP                      string
	}
	err := c.option("portmap", &bindings)
	for _, b := range bindings {
		if b.HostPortEnd > b.HostPort {
			b.HostPort = 0
		}
		ports = append(ports, port{b.HostPort, b.Port, protocolNames[policy.Protocol(b.Proto)], b.HostIP})
	}
	return ports, err
}

// ingress opens the published ports, because a policy closes all others.
func (m *member) ingress() (rules []policy.GroupIngress) {
	if !m.mayPublish() {
		return nil
	}
	anywhere := []policy.Peer{{CIDR: endpoint.IPv4.Anywhere()}, {CIDR: endpoint.IPv6.Anywhere()}}
	for _, protocol := range []policy.Protocol{policy.TCP, policy.UDP} {
		var ranges []policy.PortRange
		for _, p := range m.Ports {
			if p.Protocol == protocolNames[protocol] {
				ranges = append(ranges, policy.PortRange{From: p.ContainerPort, To: p.ContainerPort})
			}
		}
		for some := range slices.Chunk(slices.Compact(ranges), policy.MaxItems) {
			rules = append(rules, policy.GroupIngress{From: anywhere, Protocol: protocol, Ports: some})
		}
	}
	return rules
}
