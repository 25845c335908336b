package cluster

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"mknet/spec/policy"
)

// maxPortsOfName limits the numbers that the containers of one pod give to a port name.
// Kubernetes asks for unique names in a pod, but checks only each container.
const maxPortsOfName = 16

// seat counts a member's named port in a group.
type seat struct {
	*group
	portUse
}

// portUse says that pods of a namespace give this number to a named port.
type portUse struct {
	port
	namespace string
}

// share returns the numbers of the group's named port: at most quota for each namespace,
// and the rest. Each number costs a rule, and the owners of the peers choose the numbers.
func (g *group) share(quota int) (kept, rest []port) {
	taken, keep := map[string]int{}, map[port]bool{}
	for _, use := range slices.SortedFunc(maps.Keys(g.numbers), func(a, b portUse) int { return a.compare(b.port) }) {
		taken[use.namespace]++
		keep[use.port] = keep[use.port] || taken[use.namespace] <= quota
	}
	for number, fits := range keep {
		if fits {
			kept = append(kept, number)
		} else {
			rest = append(rest, number)
		}
	}
	return kept, rest
}

func (p port) compare(o port) int {
	return cmp.Or(cmp.Compare(p.protocol, o.protocol), cmp.Compare(p.From, o.From), strings.Compare(p.name, o.name), p.only.Compare(o.only))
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
			if ofName[o.Name]++; o.Name != "" && ofName[o.Name] <= maxPortsOfName {
				protocol, _ := policy.ParseProtocol(cmp.Or(string(o.Protocol), "TCP"))
				number := uint16(o.ContainerPort)
				out = append(out, port{name: o.Name, protocol: protocol, PortRange: policy.PortRange{From: number, To: number}})
			}
		}
	}
	slices.SortStableFunc(out, func(a, b port) int { return strings.Compare(a.name, b.name) })
	return out
}

// withName searches a result of portsOf, because a pod and a rule can each have thousands of names.
func withName(ports []port, name string) []port {
	first, _ := slices.BinarySearchFunc(ports, name, func(p port, name string) int { return strings.Compare(p.name, name) })
	end := first
	for end < len(ports) && ports[end].name == name {
		end++
	}
	return ports[first:end]
}
