package cluster

import "net/netip"

// The pods behind the DNS Service have this namespace and label, also those of CoreDNS.
const dnsNamespace, dnsLabel, dnsApp = "kube-system", "k8s-app", "kube-dns"

// findDNSPod tells the enforcer one DNS pod by its IPv4 address, see Enforcer.SetDNSPod.
func (p *Policies) findDNSPod() {
	if p.restored != nil && p.dnsPod.IsValid() {
		return // not all pods are known yet
	}
	var lowest netip.Addr
	for m := range p.dnsPods {
		if !lowest.IsValid() || m.addresses[0].Less(lowest) {
			lowest = m.addresses[0]
		}
	}
	p.setDNSPod(lowest)
}

func (p *Policies) setDNSPod(a netip.Addr) {
	if a != p.dnsPod {
		p.dnsPod, p.changedPods = a, true
		p.report(p.to.SetDNSPod(a))
	}
}

// noteDNSPod follows a member that has changed or is gone.
func (p *Policies) noteDNSPod(m *member) {
	switch {
	case m.namespace.name == dnsNamespace && m.labels[dnsLabel] == dnsApp && len(m.addresses) > 0 && m.addresses[0].Is4() && !m.ending:
		p.dnsPods[m] = true
	case p.dnsPods[m]:
		delete(p.dnsPods, m)
	default:
		return
	}
	p.findDNSPod()
}
