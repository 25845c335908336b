package containers

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/containernetworking/cni/pkg/invoke"

	"mknet/spec/endpoint"
	"mknet/spec/policy"
)

// portmapTime ends before dockerd gives up a call, after 30 s.
const portmapTime = 25 * time.Second

// maxPorts bounds the time for which other containers wait, because portmap runs iptables for each rule.
const maxPorts = 128

var protocolNames = map[policy.Protocol]string{policy.TCP: "tcp", policy.UDP: "udp"}

// port is a published port, as the CNI plugin portmap reads it.
type port struct {
	HostPort      uint16 `json:"hostPort"`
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

// hold binds the port, as Docker does for its bridges. So the kernel refuses a port that a container
// or a server has, and keeps later ones away. DNAT takes the packets before they reach the socket.
func (p port) hold(dualStack bool) (io.Closer, error) {
	kind, address := p.Protocol, net.JoinHostPort(p.HostIP, fmt.Sprint(p.HostPort))
	if a, _ := netip.ParseAddr(p.HostIP); a.Is6() {
		kind += "6"
	} else if a.Is4() || !dualStack {
		kind += "4"
	}
	if p.Protocol == "udp" {
		return net.ListenPacket(kind, address)
	}
	return net.Listen(kind, address)
}

// publish may be repeated.
func (m *member) publish(ctx context.Context, ep endpoint.Endpoint) error {
	if len(m.Ports) > maxPorts {
		return fmt.Errorf("a container can publish at most %d ports, and this one has %d", maxPorts, len(m.Ports))
	}
	m.releasePorts()
	for _, p := range m.Ports {
		if a, _ := netip.ParseAddr(p.HostIP); a.Is6() && !ep.DualStack() {
			return fmt.Errorf("port %s: the network has no IPv6", p)
		}
		if p.Protocol != "tcp" && p.Protocol != "udp" {
			return fmt.Errorf("port %d: only TCP and UDP can be published", p.ContainerPort)
		}
		if m.ofDocker() { // podman holds them itself
			socket, err := p.hold(ep.DualStack())
			if err != nil {
				return fmt.Errorf("port %s: %w", p, err)
			}
			m.held = append(m.held, socket)
		}
	}
	program, err := findPortmap()
	if err != nil {
		return err
	}
	return m.portmap(ctx, program, "ADD", ep.Addresses())
}

func (m *member) unpublish(ctx context.Context) error {
	defer m.releasePorts()
	if !m.Publishes {
		return nil
	}
	if program, err := findPortmap(); err == nil { // else it has made no rules
		return m.portmap(ctx, program, "DEL", nil)
	}
	return nil
}

func (m *member) releasePorts() {
	for _, socket := range m.held {
		_ = socket.Close() // it has no data
	}
	m.held = nil
}

func findPortmap() (string, error) {
	dirs := append(filepath.SplitList(os.Getenv("CNI_PATH")), "/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni")
	if self, err := os.Executable(); err == nil {
		dirs = append(dirs, filepath.Dir(self))
	}
	program, err := invoke.FindInPath("portmap", slices.DeleteFunc(dirs, func(dir string) bool { return !filepath.IsAbs(dir) }))
	if err != nil {
		return "", fmt.Errorf("a published port needs the package containernetworking-plugins: %w", err)
	}
	return program, nil
}

// portmap makes the rules, because package host follows that plugin's rules already.
func (m *member) portmap(ctx context.Context, program, verb string, addresses []netip.Addr) error {
	var ips []map[string]netip.Prefix
	for _, a := range addresses {
		ips = append(ips, map[string]netip.Prefix{"address": netip.PrefixFrom(a, a.BitLen())})
	}
	text, err := json.Marshal(map[string]any{
		"cniVersion": "1.0.0", "name": m.Network, "type": "portmap",
		"runtimeConfig": map[string]any{"portMappings": m.Ports}, "prevResult": map[string]any{"cniVersion": "1.0.0", "ips": ips},
	})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, portmapTime, fmt.Errorf("has not finished in %s: the host is too busy for %d published ports", portmapTime, len(m.Ports)))
	defer cancel()
	args := &invoke.Args{Command: verb, ContainerID: m.ContainerID, IfName: m.IfName, Path: filepath.Dir(program)}
	if verb == "ADD" {
		args.NetNS = m.Netns
	}
	if err := invoke.ExecPluginWithoutResult(ctx, program, text, args, nil); err != nil {
		return fmt.Errorf("%s %s: %w", program, verb, cmp.Or(context.Cause(ctx), err))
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
		if b.HostPort == 0 || b.HostPortEnd > b.HostPort {
			return nil, fmt.Errorf("port %d: name one port of the host, as in -p 8080:%[1]d, because Docker cannot show a port that a driver chooses", b.Port)
		}
		ports = append(ports, port{b.HostPort, b.Port, protocolNames[policy.Protocol(b.Proto)], b.HostIP})
	}
	return ports, err
}

// ingress opens the published ports, because a policy closes all others.
func (m *member) ingress() (rules []policy.GroupIngress) {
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
