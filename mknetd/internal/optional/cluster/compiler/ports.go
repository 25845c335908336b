package compiler

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"mknet/spec/policy"
)

// maxPortsOfName limits the numbers that the containers of one pod give to a port name.
// Kubernetes asks for unique names in a pod, but checks only each container.
const maxPortsOfName = 16

// port is a container's port, or the ports that a rule allows.
type port struct {
	name     string
	protocol policy.Protocol
	policy.PortRange
	// only is set if just this address of a pod on this node is a peer. Both addresses of such a
	// pod have the same groups, so the rule names the address.
	only netip.Addr
}

// allPorts is the range for a protocol without ports.
var allPorts = policy.PortRange{To: 65535}

func portRange(first, last int32) policy.PortRange {
	return policy.PortRange{From: uint16(first), To: uint16(last)}
}

// numbered returns the group of the peers that use this number for the named port.
func (p port) numbered(group string) string {
	if p.only.IsValid() {
		group += "@" + p.only.String()
	}
	return fmt.Sprintf("%s=%s/%d", group, p.protocol, p.From)
}

// fits returns true if the rule's named port means this container port.
func (p port) fits(container port) bool {
	return p.name == container.name && (p.protocol == policy.AnyProtocol || p.protocol == container.protocol)
}

func (p port) compare(o port) int {
	return cmp.Or(
		cmp.Compare(p.protocol, o.protocol),
		cmp.Compare(p.From, o.From),
		strings.Compare(p.name, o.name),
		p.only.Compare(o.only),
	)
}

// portsOf returns the ports of all containers that run during the pod's whole life, by name.
func portsOf(pod *corev1.Pod) (out []port) {
	containers := slices.Clone(pod.Spec.Containers)
	for _, c := range pod.Spec.InitContainers {
		if c.RestartPolicy != nil && *c.RestartPolicy == corev1.ContainerRestartPolicyAlways {
			containers = append(containers, c)
		}
	}
	ofName := map[string]int{}
	for _, c := range containers {
		for _, o := range c.Ports {
			ofName[o.Name]++
			if o.Name != "" && ofName[o.Name] <= maxPortsOfName {
				protocol, _ := policy.ParseProtocol(cmp.Or(string(o.Protocol), "TCP"))
				numbers := portRange(o.ContainerPort, o.ContainerPort)
				out = append(out, port{name: o.Name, protocol: protocol, PortRange: numbers})
			}
		}
	}
	slices.SortStableFunc(out, func(a, b port) int { return strings.Compare(a.name, b.name) })
	return out
}

// withName searches a result of portsOf, because a pod and a rule can each have thousands of names.
func withName(ports []port, name string) []port {
	byName := func(p port, name string) int { return strings.Compare(p.name, name) }
	first, _ := slices.BinarySearchFunc(ports, name, byName)
	end := first
	for end < len(ports) && ports[end].name == name {
		end++
	}
	return ports[first:end]
}
