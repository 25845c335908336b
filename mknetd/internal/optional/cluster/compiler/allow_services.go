package compiler

import (
	"cmp"
	"maps"
	"net/netip"
	"reflect"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"mknet/mknetd/internal/policy/kubepod"
	"mknet/spec/allowlist"
	"mknet/spec/policy"
)

// serviceIndex has all Services, so that a new pod's ADD waits for no call. It needs no backends:
// the kernel judges a list by the address before DNAT.
type serviceIndex struct {
	domain string
	byName map[string]*allowlist.Service // by NAME.NAMESPACE
	names  map[types.UID]string
}

func newServiceIndex(domain string) serviceIndex {
	return serviceIndex{
		domain: cmp.Or(domain, "cluster.local"),
		byName: map[string]*allowlist.Service{},
		names:  map[types.UID]string{},
	}
}

// TrimService removes the parts that SetService does not read.
func TrimService(s *corev1.Service) {
	s.ObjectMeta = metav1.ObjectMeta{
		Namespace: s.Namespace, Name: s.Name, UID: s.UID, ResourceVersion: s.ResourceVersion,
	}
	s.Spec.Selector = nil
	s.Status = corev1.ServiceStatus{}
	if len(s.Spec.Ports) > allowlist.MaxServicePorts {
		s.Spec.Ports = nil
	}
}

func serviceOf(spec corev1.ServiceSpec) *allowlist.Service {
	s := &allowlist.Service{}
	if spec.Type == corev1.ServiceTypeExternalName {
		target, err := policy.ParseDomain(spec.ExternalName)
		if err != nil || strings.HasPrefix(target, "*") {
			target = "invalid" // RFC 6761: it never resolves
		}
		s.ExternalName = target
	}
	addresses := spec.ClusterIPs
	if len(addresses) == 0 {
		addresses = []string{spec.ClusterIP}
	}
	for _, text := range addresses {
		if a, err := netip.ParseAddr(text); err == nil { // a headless Service has "None"
			s.ClusterIPs = append(s.ClusterIPs, a.Unmap())
		}
	}
	if len(spec.Ports) <= allowlist.MaxServicePorts {
		for _, p := range spec.Ports {
			protocol, _ := policy.ParseProtocol(cmp.Or(string(p.Protocol), "TCP")) // the API server has checked it
			s.Ports = append(s.Ports, allowlist.ServicePort{Protocol: protocol, Number: uint16(p.Port)})
		}
	}
	return s
}

// SetService adds or updates a Service. The pods that list it get their new rules in their namespace's turn.
func (c *Compiler) SetService(object *corev1.Service) {
	index := &c.allow.services
	name := object.Name + "." + object.Namespace
	s := serviceOf(object.Spec)
	index.names[object.UID] = name
	if !reflect.DeepEqual(s, index.byName[name]) {
		index.byName[name] = s
		c.rereadLists(name)
	}
}

// RemoveService removes a Service by its UID.
func (c *Compiler) RemoveService(uid types.UID) {
	index := &c.allow.services
	name := index.names[uid]
	delete(index.names, uid)
	delete(index.byName, name)
	c.rereadLists(name)
}

// rereadLists marks the pods with a list that names a Service.
func (c *Compiler) rereadLists(service string) {
	for m := range c.local {
		if m.allow != nil && m.allow.services[service] {
			m.allow.rules = nil
			c.backlog.markStale(m, inputChanged)
		}
	}
}

// clusterFor returns the Services for a list, and notes in the list which ones it asks for.
func (c *Compiler) clusterFor(a *allowList, namespace string) *allowlist.Cluster {
	index := &c.allow.services
	a.services = map[string]bool{}
	return &allowlist.Cluster{
		Namespace: namespace,
		Domain:    index.domain,
		Find: func(name string) *allowlist.Service {
			a.services[name] = true
			return index.byName[name]
		},
		HasNamespace: func(name string) bool { return c.namespaces[name] != nil },
	}
}

// Spellings returns how the list of a pod names its Services, see allowlist.List. It also has the pod's
// hostAliases, see kubepod.AliasKey. The map never changes.
func (c *Compiler) Spellings(pod types.UID) map[string]string {
	m := c.members[pod]
	if m == nil || m.allow == nil {
		return nil
	}
	if len(m.aliases) == 0 {
		return m.allow.spellings
	}
	all := map[string]string{}
	maps.Copy(all, m.allow.spellings)
	for _, alias := range m.aliases {
		if address, err := netip.ParseAddr(alias.IP); err == nil && len(alias.Hostnames) > 0 {
			all[kubepod.AliasKey(address)] = alias.Hostnames[0]
		}
	}
	return all
}
