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

// portShare has the numbers of a group's named port that get a rule, and the others.
type portShare struct{ kept, rest []port }

// share keeps the lowest numbers of each namespace, at most quota. Each number costs a rule, and
// the owners of the peers choose the numbers. Without wholeRest it returns at most one of the others.
func (g *group) share(quota int, wholeRest bool) (s portShare) {
	lowest := map[string][]port{}
	for use := range g.numbers {
		if list := lowest[use.namespace]; len(list) < quota || use.compare(list[quota-1]) < 0 {
			i, _ := slices.BinarySearchFunc(list, use.port, port.compare)
			lowest[use.namespace] = slices.Insert(list[:min(len(list), quota-1)], i, use.port)
		}
	}
	seen := map[port]bool{}
	for _, list := range lowest {
		for _, number := range list {
			seen[number] = true
		}
	}
	s.kept = slices.Collect(maps.Keys(seen))
	for use := range g.numbers {
		if seen[use.port] {
			continue
		}
		if s.rest, seen[use.port] = append(s.rest, use.port), true; !wholeRest {
			break
		}
	}
	return s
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
