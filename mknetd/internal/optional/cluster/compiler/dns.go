package compiler

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
)

// dnsNamespace has the pods behind the DNS Service. No tenant can make a pod there.
const dnsNamespace = "kube-system"

// dnsLabels mark those pods, the surest first. The others are those of CoreDNS's own Helm chart.
var dnsLabels = [][2]string{{"k8s-app", "kube-dns"}, {"k8s-app", "coredns"}, {"app.kubernetes.io/name", "coredns"}}

// dnsRank returns the place of the member's label in dnsLabels, or -1.
func dnsRank(m *member) int {
	return slices.IndexFunc(dnsLabels, func(label [2]string) bool { return m.labels[label[0]] == label[1] })
}

type dnsEnforcer interface {
	// SetDNSPod names the pod that stands for the DNS Service in the rules of pods with
	// domain names, because the resolver takes their queries before kube-proxy picks a pod.
	SetDNSPod(netip.Addr) error
}

type dnsState struct {
	pods memberSet
	pod  netip.Addr // as the enforcer knows it
}

func newDNSState() dnsState { return dnsState{pods: memberSet{}} }

// findDNSPod tells the enforcer one DNS pod by its IPv4 address, see Enforcer.SetDNSPod.
func (c *Compiler) findDNSPod() {
	if c.restored != nil && c.dns.pod.IsValid() {
		return // not all pods are known yet
	}
	if len(c.dns.pods) == 0 {
		c.setDNSPod(netip.Addr{})
		return
	}
	best := slices.MinFunc(slices.Collect(maps.Keys(c.dns.pods)), func(a, b *member) int {
		return cmp.Or(dnsRank(a)-dnsRank(b), a.addresses[0].Compare(b.addresses[0]))
	})
	c.setDNSPod(best.addresses[0])
}

func (c *Compiler) setDNSPod(a netip.Addr) {
	if a != c.dns.pod {
		c.dns.pod = a
		c.unsaved.pods = true
		c.logError(c.to.SetDNSPod(a))
	}
}

// noteDNSPod follows a member that has changed or is gone.
func (c *Compiler) noteDNSPod(m *member) {
	serves := len(m.addresses) > 0 && m.addresses[0].Is4() && !m.ending
	switch {
	case m.namespace.name == dnsNamespace && dnsRank(m) >= 0 && serves:
		c.dns.pods[m] = true
	case c.dns.pods[m]:
		delete(c.dns.pods, m)
	default:
		return
	}
	c.findDNSPod()
}
