package compiler

import "net/netip"

// The pods behind the DNS Service have this namespace and label, also those of CoreDNS.
const dnsNamespace, dnsLabel, dnsApp = "kube-system", "k8s-app", "kube-dns"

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
	var lowest netip.Addr
	for m := range c.dns.pods {
		if !lowest.IsValid() || m.addresses[0].Less(lowest) {
			lowest = m.addresses[0]
		}
	}
	c.setDNSPod(lowest)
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
	switch {
	case m.namespace.name == dnsNamespace && m.labels[dnsLabel] == dnsApp && len(m.addresses) > 0 && m.addresses[0].Is4() && !m.ending:
		c.dns.pods[m] = true
	case c.dns.pods[m]:
		delete(c.dns.pods, m)
	default:
		return
	}
	c.findDNSPod()
}
